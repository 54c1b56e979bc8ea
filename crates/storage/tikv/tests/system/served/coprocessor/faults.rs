//! Tests coprocessor requests while calls fail, regions change, or the store is too slow.

use std::time::Duration;

use ilmenite_coprocessor::{Aggregate, Output, RunOptions};
use ilmenite_proto::ilmenitepb::{Fault, FaultKind};
use ilmenite_store::{Error, StoreRef};
use ilmenite_tikv::TikvOptions;
use ilmenite_types::Datum;

use super::fixture::{Table, all_rows, run, write_pairs};
use crate::served::support::{RestartableStoreServer, options};

async fn loaded() -> (RestartableStoreServer, StoreRef, Table) {
    let (server, table) = (RestartableStoreServer::start().await, Table::of_numbers(1, 4000));
    let store = server.connect().await;
    write_pairs(&store, &table.pairs).await;
    (server, store, table)
}

fn fault(kind: FaultKind, requests: u32) -> Fault {
    Fault {
        kind: kind as i32,
        method: "Coprocessor".into(),
        requests,
        delay_ms: 60_000,
        ..Fault::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_and_region_changes_repeat_no_row() {
    let (server, store, table) = loaded().await;
    let (mut chaos, ts) = (server.chaos().await, store.timestamp().await.unwrap());
    let program = table.dag(Vec::new(), all_rows([0, 1])).compile().unwrap();
    use FaultKind::*;
    for (round, kind) in [LostReply, Unavailable, NotLeader, EpochNotMatch, ServerIsBusy]
        .into_iter()
        .enumerate()
    {
        let options = RunOptions {
            prefetch: 0,
            ..RunOptions::default()
        };
        let mut stream = program.run(&store, vec![table.range()], ts, options);
        let (mut found, mut values) = (Vec::new(), Vec::new());
        stream.next(&mut found).await.unwrap().unwrap();
        // The split is inside the ranges of the stream's current cursor.
        let region = chaos.split(&table.pairs[3500 - round * 500].0).await.unwrap();
        chaos.lead(region, round as u64 % 3 + 1).await.unwrap();
        chaos.fault(fault(kind, 3)).await.unwrap();
        while let Some(page) = stream.next(&mut values).await.unwrap() {
            assert!(page.is_pushed_down);
            found.append(&mut values);
        }
        assert!(found == table.rows.concat(), "{kind:?}");
        assert_eq!(chaos.clear().await.unwrap(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_takes_too_long_is_scanned_and_counted_once() {
    let (server, store, table) = loaded().await;
    let (mut chaos, ts) = (server.chaos().await, store.timestamp().await.unwrap());
    let region_id = chaos.split(&table.pairs[3000].0).await.unwrap();
    chaos
        .fault(Fault {
            region_id,
            ..fault(FaultKind::Delay, 100)
        })
        .await
        .unwrap();
    let impatient = TikvOptions {
        retry_time: Duration::from_secs(1),
        ..options()
    };
    let store: StoreRef = server.connect_with(impatient).await;
    let dag = table.dag(
        Vec::new(),
        Output::Groups {
            aggregates: vec![Aggregate::CountRows],
            keys: Vec::new(),
        },
    );
    let (rows, local_pages) = run(&store, &dag, vec![table.range()], ts).await;
    let counted = |row: &Vec<Datum>| if let Datum::Int(rows) = row[0] { rows } else { 0 };
    assert_eq!(
        (rows.iter().map(counted).sum::<i64>(), local_pages > 0),
        (4000, true)
    );
    assert_eq!(chaos.clear().await.unwrap(), 1, "the slow request was repeated");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_row_and_a_collected_snapshot_are_errors() {
    let (server, store, table) = loaded().await;
    let program = table.dag(Vec::new(), all_rows([1])).compile().unwrap();
    write_pairs(&store, &[(table.pairs[0].0.clone(), vec![128, 0, 9])]).await;
    let ts = store.timestamp().await.unwrap();
    let first_page = async |store: &StoreRef| {
        let mut stream = program.run(store, vec![table.range()], ts, RunOptions::default());
        stream.next(&mut Vec::new()).await
    };
    assert!(matches!(first_page(&store).await, Err(Error::Damaged { .. })));
    store.close().await.unwrap();
    let eager = TikvOptions {
        gc_life_time: Duration::ZERO,
        ..options()
    };
    let collector = server.connect_with(eager).await;
    for _ in 0..600 {
        if collector
            .run_gc()
            .await
            .unwrap()
            .is_some_and(|safe_point| safe_point > ts)
        {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let collector: StoreRef = collector;
    assert!(matches!(
        first_page(&collector).await,
        Err(Error::SnapshotTooOld { .. })
    ));
}
