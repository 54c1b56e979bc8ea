//! Node startup: opens the shared services and registers the SQL-level work that this node does for other
//! nodes.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, ImportInto};
use ilmenite_base::ErrorClass;
use ilmenite_ddl::{ImportDiagnostics, ImportFileReader, ImportRowParser, ImportRowSink};
use ilmenite_error::Result;
use ilmenite_infoschema::SystemTables;
use ilmenite_session::{NodeServices, NodeServicesConfig};

use crate::statement::import::{ImportRowRequest, make_rows};

/// Opens the services that all sessions of a node share, and registers the converter that turns imported
/// files into rows.
pub fn open(config: NodeServicesConfig) -> BoxFuture<'static, Result<Arc<NodeServices>>> {
    Box::pin(async move {
        let engine = NodeServices::open(config, &SystemTables).await?;
        let maker = RowMaker(Arc::downgrade(&engine));
        engine.ddl.make_rows_by(Arc::new(maker));
        Ok(engine)
    })
}

struct RowMaker(Weak<NodeServices>);

#[async_trait]
impl ImportRowParser for RowMaker {
    async fn make_rows(
        &self,
        import: &ImportInto,
        text: ImportFileReader,
        rows: &mut dyn ImportRowSink,
    ) -> ilmenite_alter::Result<ImportDiagnostics> {
        let stopping = || DdlError::Internal {
            class: ErrorClass::Transient,
            message: "the server is stopping".into(),
        };
        let engine = self.0.upgrade().ok_or_else(stopping)?;
        Ok(make_rows(&engine, import, text, ImportRowRequest::All(rows)).await?)
    }
}
