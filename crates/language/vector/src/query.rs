//! Orders the lists for a query vector, and bounds the distances of their entries.

use crate::encoder::FIRST_CODED_LIST;
use crate::model::{load, subtract};
use crate::{ListId, Metric, Model, Vector, simd};

/// An allowance for rounding, relative to the terms of an estimate.
const ROUNDING: f32 = 1e-5;

/// A search continues while the next centroid's squared distance exceeds that of the nearest centroid, or of the last
/// one that gave a result, by less than these shares of the last result's squared distance.
const MARGIN_FROM_NEAREST: f64 = 0.5;
const MARGIN_FROM_LAST_HIT: f64 = 0.25;
/// The number of standard deviations from which a bound practically never exceeds the distance.
const CERTAIN: f32 = 7.0;

pub struct Query<'m> {
    model: &'m Model,
    point: Vec<f32>,
    /// For an inner product, the part that the centre contributes to every distance.
    offset: f64,
    /// The number of standard deviations by which a bound is below its estimate.
    confidence: f32,
    ranked: Vec<(f32, usize)>,
    /// The factor on the margins of `needs_list`, which is 1 for the default target.
    caution: f64,
    /// The number of lists that the model's calibration requires.
    width: usize,
    /// The score of the current list's centroid.
    score: f32,
    /// The vector whose dot product with a residual is estimated, its quantized form and its length.
    factor: Vec<f32>,
    planes: Vec<[u64; 4]>,
    step: f32,
    length: f32,
}

impl<'m> Query<'m> {
    /// Returns `None` if the model cannot encode the vector.
    pub fn new(model: &'m Model, vector: Vector<'_>, target_recall: f64) -> Option<Query<'m>> {
        let (mut point, mut factor, mut offset) = (Vec::new(), Vec::new(), 0.0);
        if vector.dimension() != model.dimension || !load(vector, model.metric, &mut point) {
            return None;
        }
        match model.metric {
            Metric::NegativeDotProduct => {
                offset = point
                    .iter()
                    .zip(&model.centre)
                    .map(|(a, b)| -f64::from(*a) * f64::from(*b))
                    .sum()
            }
            _ => subtract(&mut point, &model.centre),
        }
        model.rotation.apply(&mut point, &mut factor);
        Some(Query {
            ranked: model.ranked_lists(&point),
            confidence: if target_recall > 0.98 { 3.0 } else { 2.0 },
            caution: ((1.0 - target_recall).ln() / (1.0 - crate::DEFAULT_TARGET_RECALL).ln()).powi(2),
            width: model.width(target_recall).0,
            model,
            point,
            offset,
            score: 0.0,
            factor,
            planes: Vec::new(),
            step: 0.0,
            length: 0.0,
        })
    }

    /// Widens the bounds, so that a search of all lists is exact.
    pub fn make_certain(&mut self) {
        self.confidence = CERTAIN;
    }

    /// Returns whether a search must read the list at `rank`. Its results so far are within the distance `limit`, and
    /// come from the lists up to the rank `last_hit`.
    ///
    /// The calibration holds only for queries like the average row. Results that are far away, or that come from late
    /// lists, show that this query is harder.
    pub fn needs_list(&self, rank: usize, last_hit: usize, limit: f64) -> bool {
        let Some((score, _)) = self.ranked.get(rank) else {
            return false;
        };
        let (squared, patience) = match self.model.metric {
            Metric::Cosine => (2.0 * limit, 1.0),
            // An inner product has no radius, so only the ranks can tell.
            Metric::NegativeDotProduct => (0.0, 3.0),
            _ => (limit * limit, 1.0),
        };
        let is_near = |other: usize, margin: f64| {
            f64::from(score - self.ranked[other].0) < self.caution * margin * squared
        };
        rank < self.width
            || limit == f64::INFINITY
            || (rank as f64) < (1.0 + self.caution * patience) * (last_hit + 1) as f64
            || is_near(0, MARGIN_FROM_NEAREST)
            || is_near(last_hit, MARGIN_FROM_LAST_HIT)
    }

    /// Makes the list at `rank` in the order of distance the current list, and returns it.
    pub fn enter_list(&mut self, rank: usize) -> ListId {
        let (score, list) = self.ranked[rank];
        self.factor.copy_from_slice(&self.point);
        if self.model.metric != Metric::NegativeDotProduct {
            subtract(&mut self.factor, &self.model.centroids.lists[list]);
        }
        self.score = score;
        self.length = simd::dot(&self.factor, &self.factor).sqrt();
        self.step = simd::quantize(&self.factor, &mut self.planes);
        FIRST_CODED_LIST + list as ListId
    }

    /// Returns a probable lower bound on the distance to an entry of the current list, or `None` if its code is
    /// malformed.
    pub fn lower_bound(&self, code: &[u8]) -> Option<f64> {
        let (squared, rest) = code.split_first_chunk()?;
        let (scale, signs) = rest
            .split_first_chunk()
            .filter(|(_, signs)| 8 * signs.len() == self.point.len())?;
        let (squared, scale, width) = (
            f32::from_le_bytes(*squared),
            f32::from_le_bytes(*scale),
            self.point.len() as f32,
        );
        let deviation = self.length * ((scale * scale * width - squared).max(0.0) / (width - 1.0)).sqrt();
        let product = scale * self.step * simd::signed_sum(signs, &self.planes) + self.confidence * deviation;
        let score = self.score - ROUNDING * self.score.abs();
        let squared_distance = f64::from(score + squared - 2.0 * product).max(0.0);
        Some(match self.model.metric {
            Metric::NegativeDotProduct => self.offset + f64::from(score - product),
            Metric::Cosine => squared_distance / 2.0,
            _ => squared_distance.sqrt(),
        })
    }
}
