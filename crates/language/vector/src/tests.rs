use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::kmeans::Centroids;
use crate::rotation::{Rotation, noise};
use crate::*;

fn stored(elements: impl IntoIterator<Item = f32>) -> Vec<u8> {
    elements.into_iter().flat_map(f32::to_le_bytes).collect()
}

/// Returns vectors near a subspace of eight dimensions that does not contain the origin.
fn vectors(count: usize, dimension: usize, scale: f32) -> Vec<Vec<u8>> {
    let mut rng = StdRng::seed_from_u64(1);
    let basis = Vec::from_iter((0..dimension).map(|_| rng.random::<[f32; 8]>()));
    let vector = |_| {
        let weights: [f32; 8] = rng.random();
        let element = |axis: &[f32; 8]| {
            axis.iter()
                .zip(weights)
                .map(|(a, b)| (a - 0.5) * (b - 0.4))
                .sum::<f32>()
        };
        stored(
            basis
                .iter()
                .map(|axis| scale * (element(axis) + 0.05 * rng.random::<f32>())),
        )
    };
    (0..count).map(vector).collect()
}

fn sample(rows: &[Vec<u8>], metric: Metric, max_bytes: usize) -> Sample {
    let mut sample = Sample::new(metric, max_bytes);
    rows.iter().for_each(|row| sample.offer(row));
    sample
}

#[test]
fn the_chosen_width_and_the_bounds_reach_the_target_recall() {
    for metric in [Metric::Euclidean, Metric::Cosine, Metric::NegativeDotProduct] {
        for (dimension, scale) in [(3, 1e9), (64, 1e-9), (150, 1.0)] {
            let mut rows = vectors(8100, dimension, scale);
            let queries = rows.split_off(8000);
            if (metric, dimension) == (Metric::Euclidean, 150) {
                rows[..30].fill(stored([2e9; 150]));
            }
            let model = train(sample(&rows, metric, usize::MAX), &|| true).unwrap();
            let model = Arc::new(Model::decode(&model.encode()).unwrap());
            let mut encoder = Encoder::new(Some(model.clone()));
            let entries = Vec::from_iter(rows.iter().map(|row| {
                let mut code = Vec::new();
                (encoder.encode(row, &mut code), code)
            }));
            let (mut found, mut fetched) = (0, 0);
            for query in queries.iter().map(|query| Vector::new(query).unwrap()) {
                let distances = Vec::from_iter(
                    rows.iter()
                        .map(|row| query.distance(Vector::new(row).unwrap(), metric).unwrap()),
                );
                let tenth = *distances.clone().select_nth_unstable_by(9, f64::total_cmp).1;
                let mut search = Query::new(&model, query, 0.95).unwrap();
                for rank in 0..model.width(0.95).0 {
                    let list = search.enter_list(rank);
                    for ((of, code), distance) in entries.iter().zip(&distances) {
                        if *of == list && search.lower_bound(code).unwrap() <= tenth {
                            fetched += 1;
                            found += usize::from(*distance <= tenth);
                        }
                    }
                }
            }
            assert!(
                found >= 950 && fetched < 10_000,
                "{metric:?}, {dimension}: {found} of {fetched}"
            );
        }
    }
}

#[test]
fn unusual_vectors_get_no_code() {
    let rows = vec![stored([1.0, 2.0]); 2000];
    let model = train(sample(&rows, Metric::Cosine, usize::MAX), &|| true).unwrap();
    assert_eq!(model.width(0.95), (1, 1.0));
    let (mut encoder, mut code) = (Encoder::new(Some(Arc::new(model))), Vec::new());
    for vector in [
        &[0.0, 0.0][..],
        &[3e38, 1.0],
        &[1e-30, 0.0],
        &[1.0],
        &[f32::NAN, 1.0],
    ] {
        assert_eq!(
            encoder.encode(&stored(vector.iter().copied()), &mut code),
            UNCODED_LIST
        );
    }
    assert_eq!(encoder.encode(&[], &mut code), NULL_LIST);
    assert!(train(sample(&rows[..999], Metric::Cosine, usize::MAX), &|| true).is_none());
    assert!(train(sample(&rows, Metric::Cosine, usize::MAX), &|| false).is_none());
}

#[test]
fn a_sample_is_uniform_and_fits_its_memory() {
    let rows = Vec::from_iter((0..50_000).map(|at| stored([at as f32])));
    let (_, points) = sample(&rows, Metric::Euclidean, 1 << 20).finish().unwrap();
    assert!((2000..2600).contains(&points.len()), "{}", points.len());
    let early = points.iter().filter(|point| point[0] < 25_000.0).count();
    assert!(early.abs_diff(points.len() / 2) < 100, "{early}");
}

/// Stored entries can be deleted only if every release and every CPU computes the same bytes.
#[test]
fn models_and_entries_keep_their_bytes() {
    let point =
        |seed: u64| Vec::from_iter((0..192).map(|at| (noise(seed * 192 + at) % 2001) as f32 / 7e3 - 0.14));
    let model = Model {
        metric: Metric::Cosine,
        dimension: 150,
        centre: point(0),
        rotation: Rotation::new(192),
        centroids: Centroids {
            groups: (1..7).map(point).collect(),
            starts: (0..=18).step_by(3).collect(),
            lists: (7..25).map(point).collect(),
        },
        recalls: vec![1.0; 18],
        neighbours: 10.0,
        rows: 1000.0,
        crowding: 0.1,
        far_residual: 1.0,
    };
    let mut bytes = model.encode();
    assert!(
        (0..bytes.len())
            .step_by(97)
            .all(|length| Model::decode(&bytes[..length]).is_none())
    );
    let (mut encoder, mut code) = (Encoder::new(Some(Arc::new(model))), Vec::new());
    for seed in 100..300 {
        bytes.push(encoder.encode(&stored(point(seed).into_iter().take(150)), &mut code) as u8);
        bytes.extend_from_slice(&code);
    }
    assert_eq!(xxhash_rust::xxh3::xxh3_64(&bytes), 17_189_582_938_462_832_364);
}
