//! Node startup: opens the shared services and registers the SQL-level work that this node does for other
//! nodes.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures::future::BoxFuture;
use ilmenite_base::ErrorClass;
use ilmenite_ddl::{DdlError, FileText, ImportInto, MakeRows, Remarks, TakeRows};
use ilmenite_error::Result;

use crate::engine::{Engine, EngineConfig};
use crate::statement::{Wanted, make_rows};

/// Opens the services that all sessions of a node share, and registers the converter that turns imported
/// files into rows.
pub fn open(config: EngineConfig) -> BoxFuture<'static, Result<Arc<Engine>>> {
    Box::pin(async move {
        let engine = Engine::open(config).await?;
        let maker = RowMaker(Arc::downgrade(&engine));
        engine.ddl.make_rows_by(Arc::new(maker));
        Ok(engine)
    })
}

struct RowMaker(Weak<Engine>);

#[async_trait]
impl MakeRows for RowMaker {
    async fn make_rows(
        &self,
        import: &ImportInto,
        text: FileText,
        rows: &mut dyn TakeRows,
    ) -> ilmenite_ddl::Result<Remarks> {
        let stopping = || DdlError::Internal {
            class: ErrorClass::Transient,
            message: "the server is stopping".into(),
        };
        let engine = self.0.upgrade().ok_or_else(stopping)?;
        Ok(make_rows(&engine, import, text, Wanted::All(rows)).await?)
    }
}
