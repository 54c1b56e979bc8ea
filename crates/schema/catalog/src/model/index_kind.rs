//! Defines the kinds of index, which differ in the entries that they derive from a row.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{FulltextInfo, IndexInfo, VectorInfo};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StoredIndexKind", into = "StoredIndexKind")]
pub enum IndexKind {
    /// One entry for each row, whose key has the values of the columns.
    #[default]
    Ordinary,
    /// One key part is an array, and each element gets an entry.
    MultiValued,
    /// Each distinct word of a row gets an entry.
    Fulltext(Box<FulltextInfo>),
    /// Each grid cell of a geometry gets an entry. The indexes of catalog format 4 have no cells, and exist only in
    /// the definition.
    Spatial {
        has_cells: bool,
    },
    Vector(Box<VectorInfo>),
}

/// The fields of an index's stored definition that determine its kind.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredIndexKind {
    #[serde(rename = "mv_index", skip_serializing_if = "Not::not")]
    multi_valued: bool,
    #[serde(rename = "ilmenite_fulltext", skip_serializing_if = "Option::is_none")]
    fulltext: Option<Box<FulltextInfo>>,
    #[serde(rename = "ilmenite_spatial", skip_serializing_if = "Not::not")]
    spatial: bool,
    #[serde(rename = "ilmenite_cells", skip_serializing_if = "Not::not")]
    has_cells: bool,
    #[serde(rename = "ilmenite_vector", skip_serializing_if = "Option::is_none")]
    vector: Option<Box<VectorInfo>>,
}

impl TryFrom<StoredIndexKind> for IndexKind {
    type Error = &'static str;

    fn try_from(stored: StoredIndexKind) -> Result<Self, Self::Error> {
        Ok(
            match (
                stored.multi_valued,
                stored.fulltext,
                stored.spatial,
                stored.vector,
            ) {
                (false, None, false, None) => IndexKind::Ordinary,
                (true, None, false, None) => IndexKind::MultiValued,
                (false, Some(settings), false, None) => IndexKind::Fulltext(settings),
                (false, None, true, None) => IndexKind::Spatial {
                    has_cells: stored.has_cells,
                },
                (false, None, false, Some(settings)) => IndexKind::Vector(settings),
                _ => return Err("an index has several kinds"),
            },
        )
    }
}

impl From<IndexKind> for StoredIndexKind {
    fn from(kind: IndexKind) -> Self {
        let mut stored = StoredIndexKind::default();
        match kind {
            IndexKind::Ordinary => {}
            IndexKind::MultiValued => stored.multi_valued = true,
            IndexKind::Fulltext(settings) => stored.fulltext = Some(settings),
            IndexKind::Spatial { has_cells } => (stored.spatial, stored.has_cells) = (true, has_cells),
            IndexKind::Vector(settings) => stored.vector = Some(settings),
        }
        stored
    }
}

impl IndexKind {
    /// Returns the index's type as SHOW INDEX names it.
    pub fn name(&self) -> &'static str {
        match self {
            IndexKind::Ordinary | IndexKind::MultiValued => "BTREE",
            IndexKind::Fulltext(_) => "FULLTEXT",
            IndexKind::Spatial { .. } => "SPATIAL",
            IndexKind::Vector(_) => "VECTOR",
        }
    }

    /// Returns whether the index's keys are the values of its columns, so that it can serve lookups, ordering
    /// and statistics. The keys of the other kinds are words, cells or lists.
    pub fn has_column_keys(&self) -> bool {
        match self {
            IndexKind::Ordinary | IndexKind::MultiValued => true,
            IndexKind::Fulltext(_) | IndexKind::Spatial { .. } | IndexKind::Vector(_) => false,
        }
    }

    pub fn fulltext(&self) -> Option<&FulltextInfo> {
        if let IndexKind::Fulltext(settings) = self {
            Some(settings)
        } else {
            None
        }
    }

    pub fn vector(&self) -> Option<&VectorInfo> {
        if let IndexKind::Vector(settings) = self {
            Some(settings)
        } else {
            None
        }
    }

    pub fn is_spatial(&self) -> bool {
        matches!(self, IndexKind::Spatial { .. })
    }
}

impl IndexInfo {
    pub fn has_column_keys(&self) -> bool {
        self.kind.has_column_keys()
    }

    pub fn is_multi_valued(&self) -> bool {
        self.kind == IndexKind::MultiValued
    }

    pub fn is_fulltext(&self) -> bool {
        self.kind.fulltext().is_some()
    }

    pub fn is_spatial(&self) -> bool {
        self.kind.is_spatial()
    }

    pub fn is_vector(&self) -> bool {
        self.kind.vector().is_some()
    }

    /// Returns whether this is a SPATIAL index with entries.
    pub fn has_cells(&self) -> bool {
        self.kind == IndexKind::Spatial { has_cells: true }
    }

    /// Prepares the copy of a definition for new entries, which need not match those of the original.
    pub fn reset_entry_rules(&mut self) {
        match &mut self.kind {
            IndexKind::Ordinary | IndexKind::MultiValued | IndexKind::Fulltext(_) => {}
            IndexKind::Spatial { has_cells } => *has_cells = true,
            IndexKind::Vector(settings) => *settings = VectorInfo::untrained(settings.metric),
        }
    }
}
