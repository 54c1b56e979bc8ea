//! Trains a model on one part of a sample, and measures its recall on the rest.

use crate::kmeans::Centroids;
use crate::model::subtract;
use crate::rotation::Rotation;
use crate::simd::squared_distance;
use crate::{Metric, Model, Sample};

pub const DEFAULT_TARGET_RECALL: f64 = 0.95;
/// The number of vectors below which an exact scan is about as fast as an index.
pub const MIN_TRAINING_ROWS: u64 = 1000;
const MIN_POINTS_PER_LIST: usize = 16;
/// The maximum size of the centroids. Every node keeps them in memory.
const MAX_CENTROID_BYTES: usize = 32 << 20;
/// Recall is measured for this many nearest rows of the table.
const NEIGHBOURS: f64 = 10.0;
const MEDIAN_POINTS: usize = 255;
const QUERIES: usize = 768;
/// A point is a query's near-duplicate if their squared distance is at most this share of that to the query's centroid.
const NEAR_DUPLICATE: f32 = 0.25;
/// The number of queries that share one pass over the held-out points, which do not fit in the CPU's cache.
const QUERIES_PER_PASS: usize = 8;

/// Returns the probability that two rows are in the same list. It grows when new rows pile up in a few lists.
pub fn crowding(list_sizes: impl Iterator<Item = u64> + Clone) -> f64 {
    let pairs = |rows: u64| rows as f64 * rows.saturating_sub(1) as f64;
    list_sizes.clone().map(pairs).sum::<f64>() / pairs(list_sizes.sum()).max(1.0)
}

/// Returns the median in each dimension. Subtracting a mean that outliers dominate would round all other vectors
/// to the same point.
fn median(points: &[Vec<f32>]) -> Vec<f32> {
    let of_dimension = |at: usize| {
        *Vec::from_iter(points.iter().map(|point| point[at]))
            .select_nth_unstable_by(points.len() / 2, f32::total_cmp)
            .1
    };
    (0..points[0].len()).map(of_dimension).collect()
}

/// Returns `None` if there are too few vectors, or as soon as `proceed` returns `false`.
pub fn train(sample: Sample, proceed: &dyn Fn() -> bool) -> Option<Model> {
    let (metric, rows) = (sample.metric, sample.rows());
    let (dimension, mut points) = sample.finish()?;
    if rows < MIN_TRAINING_ROWS || points.len() < 4 * MIN_POINTS_PER_LIST {
        return None;
    }
    let centre = median(&points[..points.len().min(MEDIAN_POINTS)]);
    let (rotation, mut scratch) = (Rotation::new(centre.len()), Vec::new());
    for point in &mut points {
        subtract(point, &centre);
        proceed().then(|| rotation.apply(point, &mut scratch))?;
    }
    let points = Vec::from_iter(points.iter().map(Vec::as_slice));
    let (held_out, training) = points.split_at(points.len() / 3);
    let lists = (rows.isqrt() as usize)
        .min(training.len() / MIN_POINTS_PER_LIST)
        .min(MAX_CENTROID_BYTES / size_of_val(&centre[..]));
    let centroids = Centroids::train(training, lists, proceed)?;
    let mut model = Model {
        metric,
        dimension,
        centre,
        rotation,
        centroids,
        recalls: Vec::new(),
        neighbours: 0.0,
        rows: rows as f32,
        crowding: 0.0,
        far_residual: 0.0,
    };
    model.calibrate(held_out, proceed)?;
    Some(model)
}

impl Model {
    /// Uses held-out points as queries, and counts the lists that precede those of their true neighbours. The
    /// neighbours are held out too, because a training point has pulled its centroid towards the query.
    /// Near-duplicates of the query do not count, because they share its list, and new queries have none.
    fn calibrate(&mut self, points: &[&[f32]], proceed: &dyn Fn() -> bool) -> Option<()> {
        let rows_per_point = f64::from(self.rows) / points.len() as f64;
        let count = (NEIGHBOURS / rows_per_point).ceil() as usize;
        let lists = points
            .iter()
            .map(|point| proceed().then(|| self.centroids.assign(point)));
        let lists = lists.collect::<Option<Vec<usize>>>()?;
        // The query of an inner product is not centred.
        let mut origin = vec![0.0; self.centre.len()];
        if self.metric == Metric::NegativeDotProduct {
            subtract(&mut origin, &self.centre);
            self.rotation.apply(&mut origin, &mut Vec::new());
        }
        let mut found_at = vec![0_u32; self.lists()];
        let mut residuals = Vec::from_iter(
            points
                .iter()
                .zip(&lists)
                .map(|(point, list)| squared_distance(point, &self.centroids.lists[*list])),
        );
        for (pass, residuals) in points[..points.len().min(QUERIES)]
            .chunks(QUERIES_PER_PASS)
            .zip(residuals.chunks(QUERIES_PER_PASS))
        {
            let mut queries = Vec::from_iter(
                pass.iter()
                    .map(|point| (point.to_vec(), vec![(f32::INFINITY, 0); count])),
            );
            queries.iter_mut().for_each(|(query, _)| subtract(query, &origin));
            for (point, list) in points.iter().zip(&lists) {
                proceed().then_some(())?;
                for (((query, nearest), own), residual) in queries.iter_mut().zip(pass).zip(residuals) {
                    let score = self.score(query, point);
                    if let Some(at) = nearest.iter().position(|(other, _)| score < *other)
                        && squared_distance(own, point) > NEAR_DUPLICATE * residual
                    {
                        nearest[at..].rotate_right(1);
                        nearest[at] = (score, *list);
                    }
                }
            }
            for (query, nearest) in queries {
                for (found, (_, list)) in found_at.iter_mut().zip(self.ranked_lists(&query)) {
                    *found += nearest.iter().filter(|(_, of)| *of == list).count() as u32;
                }
            }
        }
        let (total, mut so_far) = (found_at.iter().sum::<u32>(), 0);
        for found in found_at {
            so_far += found;
            self.recalls.push(so_far as f32 / total as f32);
        }
        self.far_residual = *residuals
            .select_nth_unstable_by(points.len() * 9 / 10, f32::total_cmp)
            .1;
        let mut sizes = vec![0; self.lists()];
        lists.into_iter().for_each(|list| sizes[list] += 1);
        self.crowding = crowding(sizes.into_iter()) as f32;
        self.neighbours = (count as f64 * rows_per_point) as f32;
        Some(())
    }
}
