//! Defines the stored settings of a VECTOR index.

use std::sync::{Arc, OnceLock};

use ilmenite_types::FieldType;
use ilmenite_vector::{DEFAULT_TARGET_RECALL, MIN_TRAINING_ROWS, Metric, Model};
use serde::{Deserialize, Serialize};

use super::{IndexInfo, TableInfo, UnknownFields};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VectorMetric {
    Euclidean,
    Cosine,
    InnerProduct,
}

impl VectorMetric {
    pub const ALL: [VectorMetric; 3] = [Self::Euclidean, Self::Cosine, Self::InnerProduct];

    /// Returns the value of the index option DISTANCE.
    pub fn name(self) -> &'static str {
        match self {
            Self::Euclidean => "euclidean",
            Self::Cosine => "cosine",
            Self::InnerProduct => "inner_product",
        }
    }

    /// Returns the distance in whose ascending order the index finds rows.
    pub fn distance(self) -> Metric {
        match self {
            Self::Euclidean => Metric::Euclidean,
            Self::Cosine => Metric::Cosine,
            Self::InnerProduct => Metric::NegativeDotProduct,
        }
    }
}

/// The rules that turn the last column of a VECTOR index into an entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VectorInfo {
    pub metric: VectorMetric,
    /// `None` if there were too few vectors to train on. It never changes once the index has entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<ModelRef>,
    /// The number of vectors in the table at the time of training.
    pub trained_rows: u64,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl VectorInfo {
    pub fn untrained(metric: VectorMetric) -> Box<VectorInfo> {
        Box::new(VectorInfo {
            metric,
            model: None,
            trained_rows: 0,
            unknown: UnknownFields::default(),
        })
    }
}

/// The name of a model, which is too large for the table's definition. See [`crate::vector_models`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ModelRef {
    pub(crate) digest: String,
    #[serde(skip)]
    pub(crate) loaded: OnceLock<Arc<Model>>,
}

impl PartialEq for ModelRef {
    fn eq(&self, other: &ModelRef) -> bool {
        self.digest == other.digest
    }
}

impl IndexInfo {
    pub fn vector_metric(&self) -> Option<VectorMetric> {
        self.kind.vector().map(|vector| vector.metric)
    }

    pub fn vector_model(&self) -> Option<&ModelRef> {
        self.kind.vector()?.model.as_ref()
    }

    /// Describes the training of a VECTOR index, or a SPATIAL index's lack of entries. It is empty otherwise.
    pub fn search_status(&self) -> String {
        match (self.kind.vector(), self.vector_model().map(ModelRef::get)) {
            (Some(vector), Some(Some(model))) => {
                let (rows, lists, (width, recall)) = (
                    vector.trained_rows,
                    model.lists(),
                    model.width(DEFAULT_TARGET_RECALL),
                );
                format!("trained for {rows} vectors; {width} of {lists} lists give a recall of {recall:.3}")
            }
            (Some(_), None) => {
                format!("untrained; searches are exact until there are {MIN_TRAINING_ROWS} usable vectors")
            }
            (None, _) if self.has_cells() || !self.is_spatial() => String::new(),
            _ => "unusable until it is built by ALTER TABLE ... ALTER INDEX ... REBUILD".into(),
        }
    }

    /// Returns the dimension that the vectors of a VECTOR index must have, unless `dimension` is allowed. An index of
    /// an earlier release may have been trained for less than its column's dimension, and then allows both.
    pub fn required_dimension(&self, column: &FieldType, dimension: usize) -> Option<usize> {
        let trained = self
            .vector_model()
            .and_then(ModelRef::get)
            .map(|model| model.dimension());
        let declared = column.vector_dimension()?;
        // These are the dimensions of a column whose definition gives none.
        let is_open = [
            FieldType::DEFAULT_VECTOR_DIMENSION,
            FieldType::MAX_VECTOR_DIMENSION,
        ]
        .contains(&declared);
        let required = trained.or((!is_open).then_some(declared as usize))?;
        (dimension != required && dimension != declared as usize).then_some(required)
    }
}

impl TableInfo {
    /// Returns the models that writers of the table need.
    pub fn vector_models(&self) -> Vec<&ModelRef> {
        let target = self.repartition_target.iter();
        let copies = target
            .clone()
            .flat_map(|target| &target.layout)
            .flat_map(|layout| layout.table.all_indexes());
        let indexes = self
            .all_indexes()
            .chain(target.flat_map(|target| &target.indexes))
            .chain(copies);
        indexes.filter_map(IndexInfo::vector_model).collect()
    }
}
