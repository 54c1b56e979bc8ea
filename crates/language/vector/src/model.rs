//! The trained part of a vector index, and its stored form.
//!
//! A *point* is a vector as the model sees it: padded with zeros, normalized for the cosine distance, centred on
//! the sample's median, and rotated. The centroids are points too.

use crate::kmeans::Centroids;
use crate::rotation::Rotation;
use crate::simd::{self, BLOCK};
use crate::{Metric, Vector};

/// The metrics of indexes, in the order of their stored numbers.
const METRICS: [Metric; 3] = [Metric::Euclidean, Metric::Cosine, Metric::NegativeDotProduct];
/// The squared lengths for which single precision neither overflows nor underflows.
const SQUARED_LENGTHS: std::ops::Range<f32> = 1e-30..1e30;
/// The part of the allowed misses that unread lists may cause. The rest is a margin for the codes, and for
/// queries that differ from the rows.
const LIST_MISS_SHARE: f64 = 0.6;
/// Rows with near duplicates find their neighbours in one list, but other queries do not.
const MIN_WIDTH: usize = 3;

pub struct Model {
    pub(crate) metric: Metric,
    pub(crate) dimension: usize,
    pub(crate) centre: Vec<f32>,
    pub(crate) rotation: Rotation,
    pub(crate) centroids: Centroids,
    /// Element `n` is the measured share of true neighbours that are in a query's first `n + 1` lists.
    pub(crate) recalls: Vec<f32>,
    /// The number of neighbours in the whole table for which `recalls` was measured.
    pub(crate) neighbours: f32,
    /// The number of vectors in the table at the time of training.
    pub(crate) rows: f32,
    pub(crate) crowding: f32,
    /// The squared distance from its centroid that a tenth of the held-out points exceeded.
    pub(crate) far_residual: f32,
}

impl std::fmt::Debug for Model {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} lists of {} dimensions", self.lists(), self.dimension)
    }
}

/// Overwrites `out` with the padded vector, which is normalized for the cosine distance. Returns `false` if the
/// vector is too long or too short to have a code.
pub(crate) fn load(vector: Vector<'_>, metric: Metric, out: &mut Vec<f32>) -> bool {
    let width = vector.dimension().next_multiple_of(BLOCK);
    out.clear();
    out.reserve_exact(width);
    out.extend(vector.elements());
    out.resize(width, 0.0);
    let squared = simd::dot(out, out);
    if metric == Metric::Cosine {
        let scale = 1.0 / squared.sqrt();
        out.iter_mut().for_each(|element| *element *= scale);
    }
    SQUARED_LENGTHS.contains(&squared) || out.iter().all(|element| *element == 0.0) && squared == 0.0
}

pub(crate) fn subtract(point: &mut [f32], other: &[f32]) {
    point
        .iter_mut()
        .zip(other)
        .for_each(|(element, other)| *element -= other);
}

impl Model {
    pub fn lists(&self) -> usize {
        self.centroids.lists.len()
    }

    pub fn dimension(&self) -> usize {
        self.dimension
    }

    /// Returns the [`crowding`](crate::crowding) of the lists at the time of training.
    pub fn crowding(&self) -> f64 {
        self.crowding.into()
    }

    /// Returns whether a code's vector is further from its centroid than nine tenths were at the time of training.
    pub fn is_far(&self, code: &[u8]) -> bool {
        code.first_chunk()
            .is_some_and(|squared| f32::from_le_bytes(*squared) > self.far_residual)
    }

    /// Returns the number of lists that a search reads at least, and the recall measured for that number.
    pub fn width(&self, target_recall: f64) -> (usize, f64) {
        let aim = 1.0 - (1.0 - target_recall) * LIST_MISS_SHARE;
        let needed = self.recalls.partition_point(|recall| f64::from(*recall) < aim) + 1;
        let width = needed.max(MIN_WIDTH).min(self.lists());
        (width, self.recalls[width - 1].into())
    }

    /// Returns a number that orders points as the metric orders their vectors.
    pub(crate) fn score(&self, query: &[f32], point: &[f32]) -> f32 {
        match self.metric {
            Metric::NegativeDotProduct => -simd::dot(query, point),
            _ => simd::squared_distance(query, point),
        }
    }

    /// Returns the score and the position of each centroid, nearest first.
    pub(crate) fn ranked_lists(&self, query: &[f32]) -> Vec<(f32, usize)> {
        let scores = self
            .centroids
            .lists
            .iter()
            .map(|centroid| self.score(query, centroid));
        let mut ranked = Vec::from_iter(scores.zip(0..));
        ranked.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
        ranked
    }

    /// Returns the stored form, which is a sequence of little-endian floats. Its integers are small enough to be
    /// exact.
    pub fn encode(&self) -> Vec<u8> {
        let Centroids {
            groups,
            starts,
            lists,
        } = &self.centroids;
        let metric = METRICS
            .iter()
            .take_while(|metric| **metric != self.metric)
            .count();
        let sizes = [metric, self.dimension, groups.len()];
        let integers = sizes.iter().chain(starts).map(|integer| *integer as f32);
        let arrays = [&self.recalls, &self.centre]
            .into_iter()
            .chain(groups)
            .chain(lists);
        let floats = integers
            .chain([self.neighbours, self.rows, self.crowding, self.far_residual])
            .chain(arrays.flatten().copied());
        floats.flat_map(f32::to_le_bytes).collect()
    }

    /// Returns `None` if the bytes are not the result of `encode`.
    pub fn decode(stored: &[u8]) -> Option<Model> {
        let mut floats = Vector::new(stored)?.elements();
        let mut take =
            |count| Some(Vec::from_iter(floats.by_ref().take(count))).filter(|taken| taken.len() == count);
        let integers =
            |floats: Vec<f32>| Vec::from_iter(floats.into_iter().map(|float| float as u32 as usize));
        let [metric, dimension @ (1..), groups @ (1..)] = integers(take(3)?)[..] else {
            return None;
        };
        let starts = Some(integers(take(groups + 1)?)).filter(|starts| starts.is_sorted_by(|a, b| a < b))?;
        let (lists, width) = (starts[groups], dimension.next_multiple_of(BLOCK));
        let [neighbours, rows, crowding, far_residual] = take(4)?.try_into().ok()?;
        let (recalls, centre) = (take(lists)?, take(width)?);
        let mut points = |count| (0..count).map(|_| take(width)).collect::<Option<Vec<_>>>();
        let centroids = Centroids {
            groups: points(groups)?,
            lists: points(lists)?,
            starts,
        };
        let (metric, rotation) = (*METRICS.get(metric)?, Rotation::new(width));
        floats.next().is_none().then_some(Model {
            metric,
            dimension,
            centre,
            rotation,
            centroids,
            recalls,
            neighbours,
            rows,
            crowding,
            far_residual,
        })
    }
}
