//! Clusters points in two levels. The lists form *groups*, and a point is compared only with the lists of its
//! nearest groups, so that assigning it costs about the square root of the number of lists.

use crate::simd::squared_distance;

/// The number of groups whose lists are compared with a point.
const NEAREST_GROUPS: usize = 4;
const ROUNDS: usize = 6;
/// The number of final rounds, in which points can move between groups.
const JOINT_ROUNDS: usize = 3;
/// The number of points for each group that suffice to place the groups.
const POINTS_PER_GROUP: usize = 256;

pub(crate) struct Centroids {
    pub groups: Vec<Vec<f32>>,
    /// The position of each group's first list, followed by the number of lists.
    pub starts: Vec<usize>,
    pub lists: Vec<Vec<f32>>,
}

fn nearest(point: &[f32], centroids: &[Vec<f32>], among: impl Iterator<Item = usize>) -> usize {
    let distances = among.map(|at| (squared_distance(point, &centroids[at]), at));
    distances
        .min_by(|a, b| a.0.total_cmp(&b.0))
        .map_or(0, |(_, at)| at)
}

fn mean(points: &[impl AsRef<[f32]>]) -> Vec<f32> {
    let mut sums = vec![0.0; points.first().map_or(0, |point| point.as_ref().len())];
    for point in points {
        sums.iter_mut()
            .zip(point.as_ref())
            .for_each(|(sum, element)| *sum += f64::from(*element));
    }
    sums.into_iter()
        .map(|sum| (sum / points.len() as f64) as f32)
        .collect()
}

/// Divides the points among `count` clusters. Like the functions below, it returns `None` if `proceed` fails.
fn divide<'p>(
    points: &[&'p [f32]],
    count: usize,
    cluster_of: impl Fn(&[f32]) -> usize,
    proceed: &dyn Fn() -> bool,
) -> Option<Vec<Vec<&'p [f32]>>> {
    let mut clusters = vec![Vec::new(); count];
    for point in points {
        clusters[proceed().then(|| cluster_of(point))?].push(*point);
    }
    Some(clusters)
}

/// Returns up to `count` centroids by Lloyd's algorithm.
fn lloyd(points: &[&[f32]], count: usize, proceed: &dyn Fn() -> bool) -> Option<Vec<Vec<f32>>> {
    let mut centroids = Vec::from_iter(points.iter().take(count).map(|point| point.to_vec()));
    for _ in 0..ROUNDS {
        let clusters = divide(
            points,
            count,
            |point| nearest(point, &centroids, 0..centroids.len()),
            proceed,
        )?;
        centroids = clusters
            .iter()
            .filter(|members| !members.is_empty())
            .map(|members| mean(members))
            .collect();
    }
    Some(centroids)
}

impl Centroids {
    /// Finds about `lists` centroids. The points must be in random order.
    pub(crate) fn train(points: &[&[f32]], lists: usize, proceed: &dyn Fn() -> bool) -> Option<Centroids> {
        let count = (lists * NEAREST_GROUPS / 2).isqrt().min(lists);
        let groups = lloyd(
            &points[..points.len().min(count * POINTS_PER_GROUP)],
            count,
            proceed,
        )?;
        let clusters = divide(
            points,
            count,
            |point| nearest(point, &groups, 0..groups.len()),
            proceed,
        )?;
        let mut all = Centroids {
            groups: Vec::new(),
            starts: vec![0],
            lists: Vec::new(),
        };
        for members in clusters.iter().filter(|members| !members.is_empty()) {
            all.groups.push(mean(members));
            all.lists.extend(lloyd(
                members,
                (lists * members.len()).div_ceil(points.len()),
                proceed,
            )?);
            all.starts.push(all.lists.len());
        }
        for _ in 0..JOINT_ROUNDS {
            let clusters = divide(points, all.lists.len(), |point| all.assign(point), proceed)?;
            for (centroid, members) in all.lists.iter_mut().zip(clusters) {
                if !members.is_empty() {
                    *centroid = mean(&members);
                }
            }
        }
        Some(all)
    }

    /// Returns the position of a point's list.
    pub(crate) fn assign(&self, point: &[f32]) -> usize {
        let mut best = [(f32::INFINITY, 0); NEAREST_GROUPS];
        for (group, centroid) in self.groups.iter().enumerate() {
            let distance = squared_distance(point, centroid);
            if let Some(at) = best.iter().position(|(other, _)| distance < *other) {
                best[at..].rotate_right(1);
                best[at] = (distance, group);
            }
        }
        let lists = best
            .into_iter()
            .flat_map(|(_, group)| self.starts[group]..self.starts[group + 1]);
        nearest(point, &self.lists, lists)
    }
}
