use super::planning::run;
use super::*;

fn bare(runs: &[RunMeta]) -> Vec<RunMeta> {
    let bare = |run: &RunMeta| RunMeta {
        histogram: Vec::new(),
        ..run.clone()
    };
    runs.iter().map(bare).collect()
}

#[tokio::test]
async fn run_set_stays_small_and_resumes_from_its_manifest() {
    let (_dir, storage) = directory();
    let runs: Vec<RunMeta> = (0..500).map(|number| run(number, 0, 6399, 64, 100)).collect();
    let mut set = RunSet::default();
    for (attempt, runs) in runs.chunks(200).enumerate() {
        let mut builder = RunSetBuilder::resume(&set, &storage, &token()).await.unwrap();
        builder.add(runs.to_vec());
        let stored = builder
            .store(&storage, &format!("7/{attempt}"), 0, &token())
            .await;
        let text = serde_json::to_string(&stored.unwrap()).unwrap();
        assert!(text.len() < 800, "{text}");
        set = serde_json::from_str(&text).unwrap();
    }
    assert_eq!(set.load(&storage, &token()).await.unwrap(), bare(&runs));
    let summary = set.summary();
    assert_eq!(
        (summary.runs, summary.overlap, summary.bytes),
        (500, 500, 3_200_000)
    );
    let median = u16::from_be_bytes(*summary.keys[SUMMARY_KEYS / 2].first_chunk().unwrap());
    assert!((3000..3600).contains(&median), "{median}");
}

#[tokio::test]
async fn corrupt_manifest_is_reported_as_damaged() {
    let (_dir, storage) = directory();
    let mut builder = RunSetBuilder::default();
    builder.add((0..3).map(|number| run(number, 0, 9, 2, 1)).collect());
    let set = builder.store(&storage, "7", 0, &token()).await.unwrap();
    let [object] = &storage.list("7", &token()).await.unwrap()[..] else {
        panic!("there is one manifest")
    };
    let zeros = vec![0; object.bytes as usize];
    storage.put(&object.path, zeros.into(), &token()).await.unwrap();
    let loaded = set.load(&storage, &token()).await;
    assert!(matches!(loaded, Err(Error::Damaged { .. })), "{loaded:?}");
}

#[tokio::test]
async fn list_of_runs_from_an_older_version_is_read_as_a_run_set() {
    let (_dir, storage) = directory();
    let runs: Vec<RunMeta> = (0..5).map(|number| run(number, 10, 99, 8, 100)).collect();
    for listed in [runs.clone(), bare(&runs)] {
        let set: RunSet = serde_json::from_value(serde_json::to_value(listed).unwrap()).unwrap();
        assert_eq!(set.load(&storage, &token()).await.unwrap(), bare(&runs));
        assert_eq!((set.summary().bytes, set.summary().overlap), (4000, 5));
        assert!(!set.summary().keys.is_empty());
    }
}
