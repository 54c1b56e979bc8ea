//! Tests sequence values across several nodes.

use std::collections::HashSet;

use super::*;

async fn write(node: &Catalog, id: TableId, change: impl FnOnce(&mut SequenceInfo)) {
    let schema = node.view().schema("test").unwrap().id;
    let mut txn = Transaction::begin(node.store(), TxnMode::Optimistic)
        .await
        .unwrap();
    let mut meta = Meta::new(&mut txn);
    let known = meta.read().table(schema, id).await.unwrap();
    let mut info = known.unwrap_or_else(|| table(id, "s"));
    let mut sequence = match info.sequence.take() {
        Some(sequence) => {
            meta.end_sequence(sequence.counter).await.unwrap();
            sequence
        }
        None => Box::new(SequenceInfo {
            start: 10,
            cache: true,
            cycle: false,
            min: 1,
            max: 1_000_000,
            increment: 5,
            cache_size: 20,
            comment: String::new(),
            counter: 0,
            first: 10,
            unknown: Default::default(),
        }),
    };
    change(&mut sequence);
    sequence.counter = meta.begin_sequence(0).await.unwrap();
    info.sequence = Some(sequence);
    meta.put_table(schema, &info).unwrap();
    let diff = SchemaDiff {
        kind: 35,
        schema_id: schema,
        table_id: id,
        ..Default::default()
    };
    meta.bump_schema_version(diff).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
}

/// No sequence value is returned twice, by any node. After ALTER SEQUENCE, nodes discard the values that they
/// had cached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequence_values_are_unique_across_nodes() {
    let t = TestStore::new();
    let nodes = [t.node("sequence-a").await, t.node("sequence-b").await];
    let id = 4711;
    write(&nodes[0], id, |_| {}).await;
    for node in &nodes {
        node.refresh().await.unwrap();
    }
    let takers = nodes.iter().flat_map(|node| [node.clone(), node.clone()]);
    let takers: Vec<_> = takers
        .map(|node| {
            tokio::spawn(async move {
                let mut taken = Vec::new();
                for _ in 0..70 {
                    taken.push(node.next_value(id).await.unwrap().unwrap());
                }
                taken
            })
        })
        .collect();
    let mut seen = HashSet::new();
    for taker in takers {
        for value in taker.await.unwrap() {
            assert!(seen.insert(value), "{value} twice");
            assert!(value >= 10 && value % 5 == 0, "{value}");
        }
    }
    // Simulate RESTART while `nodes[1]` still has cached values.
    write(&nodes[0], id, |sequence| sequence.first = 500_000).await;
    nodes[0].refresh().await.unwrap();
    assert_eq!(nodes[0].next_value(id).await.unwrap(), Some(500_000));
    nodes[1].refresh().await.unwrap();
    assert_eq!(nodes[1].next_value(id).await.unwrap(), Some(500_100));
    // SETVAL only moves the sequence forwards.
    assert!(nodes[0].set_value(id, 600_001, true).await.unwrap());
    assert_eq!(nodes[0].next_value(id).await.unwrap(), Some(600_005));
    assert!(!nodes[0].set_value(id, 500_000, true).await.unwrap());
    assert!(nodes[0].set_value(id, 999_995, true).await.unwrap());
    assert_eq!(nodes[0].next_value(id).await.unwrap(), Some(1_000_000));
    assert_eq!(nodes[0].next_value(id).await.unwrap(), None);
}
