//! Defines INNODB_FT_DEFAULT_STOPWORD, which lists the words that a FULLTEXT index omits by default.

use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_fulltext::DEFAULT_STOPWORDS;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VirtualTableDefinition {
    schema: "information_schema",
    name: "INNODB_FT_DEFAULT_STOPWORD",
    columns: "
        value varchar(18) not null",
    source: VirtualRowSource::Memory(default_stopwords),
}];

fn default_stopwords(_: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    Ok(DEFAULT_STOPWORDS.map(|word| vec![Datum::text(word)]).into())
}
