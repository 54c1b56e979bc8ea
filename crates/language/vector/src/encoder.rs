//! Computes the list and the code of a vector.
//!
//! The *residual* is the vector's point minus the centroid of its list. A code consists of the residual's
//! squared length, that number divided by the residual's Manhattan length, and the residual's signs.

use std::sync::Arc;

use crate::model::{load, subtract};
use crate::{Model, Vector, simd};

pub type ListId = u32;

/// The list of the rows whose vector is NULL.
pub const NULL_LIST: ListId = 0;
/// The list of the vectors that the model cannot encode, such as those of another dimension. Every search reads it.
pub const UNCODED_LIST: ListId = 1;
pub(crate) const FIRST_CODED_LIST: ListId = 2;

#[derive(Debug)]
pub struct Encoder {
    model: Option<Arc<Model>>,
    point: Vec<f32>,
    scratch: Vec<f32>,
}

impl Encoder {
    pub fn new(model: Option<Arc<Model>>) -> Encoder {
        Encoder {
            model,
            point: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// Returns the list of a stored value, which is empty for NULL. Overwrites `code`, which stays empty for the
    /// two lists without a centroid.
    pub fn encode(&mut self, stored: &[u8], code: &mut Vec<u8>) -> ListId {
        code.clear();
        let point = &mut self.point;
        let model = match (&self.model, Vector::new(stored)) {
            _ if stored.is_empty() => return NULL_LIST,
            (Some(model), Some(vector))
                if vector.dimension() == model.dimension && load(vector, model.metric, point) =>
            {
                model
            }
            _ => return UNCODED_LIST,
        };
        subtract(point, &model.centre);
        model.rotation.apply(point, &mut self.scratch);
        let list = model.centroids.assign(point);
        let centroid = &model.centroids.lists[list];
        let squared = simd::squared_distance(point, centroid);
        let scale = squared / simd::manhattan_distance(point, centroid).max(f32::MIN_POSITIVE);
        code.extend_from_slice(&squared.to_le_bytes());
        code.extend_from_slice(&scale.to_le_bytes());
        simd::append_signs(point, centroid, code);
        FIRST_CODED_LIST + list as ListId
    }
}
