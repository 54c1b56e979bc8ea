//! Tests of objects that disappear from the archive while the leader runs.

use super::*;
use crate::archive::{Archive, GROUP_SEGMENTS, Manifest, segment_path};
use crate::archive_check::ArchiveCheck;

#[tokio::test(flavor = "multi_thread")]
async fn missing_object_is_reported_and_a_new_base_backup_restores_the_present() {
    for lost in ["middle segment", "last segment", "part", "segment, while stopped"] {
        let mut world = ShippingFixture::new();
        let is_stopped = lost.contains("stopped");
        if !is_stopped {
            // The archive is then checked every two seconds.
            world.ship.retention = Some(Duration::from_secs(16));
        }
        let mut leader = world.lead().await;
        let mut last = Timestamp::ZERO;
        for at in 0..4 {
            shipped(&leader).await;
            last = put(&leader.store, &format!("t1{at}"), "v").await.unwrap();
        }
        shipped(&leader).await;
        let segments = world.objects("log");
        let file = match lost {
            "part" => world.objects("base").remove(0),
            "last segment" => segments[segments.len() - 1].clone(),
            _ => segments[segments.len() - 2].clone(),
        };
        if is_stopped {
            leader.close(Duration::from_secs(60)).await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
            std::fs::remove_file(&file).unwrap();
            leader = world.lead().await;
        } else {
            std::fs::remove_file(&file).unwrap();
        }
        let shown = || leader.store.shipping().unwrap();
        until(lost, || {
            shown().gap.is_some() && shown().has_base && shown().since >= last
        })
        .await;
        let name = file.file_name().unwrap().to_str().unwrap();
        assert!(shown().gap.unwrap().contains(name), "{:?}", shown());
        until("a segment follows", || {
            world.objects("log").last() > segments.last()
        })
        .await;
        assert_eq!(world.restored(None).await.unwrap().len(), 4, "{lost}");
    }
}

#[tokio::test]
async fn checks_reach_every_old_segment_in_rotation() {
    let directory = ilmenite_testkit::data_directory();
    let archive = Archive::new(&ObjectStorage::local(directory.path()).unwrap());
    let (first, next) = (GROUP_SEGMENTS - 10, 2 * GROUP_SEGMENTS + 1100);
    let file = |number| directory.path().join(segment_path(number));
    for number in first..next {
        std::fs::create_dir_all(file(number).parent().unwrap()).unwrap();
        std::fs::write(file(number), "").unwrap();
    }
    let bases = [Manifest {
        name: "base".into(),
        position: ilmenite_embedded::LogPosition {
            timeline: 1,
            offset: 0,
        },
        ts: Timestamp(1),
        first_segment: first,
        parts: 0,
        bytes: 0,
        has_ingest_outcomes: true,
    }];
    let mut check = ArchiveCheck::new();
    assert!(!check.run(&archive, &bases, next).await.unwrap());
    std::fs::remove_file(file(first)).unwrap();
    let mut found = Vec::new();
    for _ in 0..3 {
        found.push(check.run(&archive, &bases, next).await.unwrap());
    }
    assert_eq!(found, [false, false, true]);
    assert!(check.usable(&bases).is_empty());
}

/// A deleted previous segment looks like the cleanup of a newer leader, which would stop this one.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_previous_segment_does_not_fence_the_only_leader() {
    let world = ShippingFixture::new();
    let leader = world.lead().await;
    shipped(&leader).await;
    leader.close(Duration::from_secs(60)).await.unwrap();
    let archive = Archive::new(&world.ship.storage);
    let mut segment = archive.last_segment().await.unwrap().unwrap();
    segment.number += 10;
    let object = Archive::encode_segment(&segment, &[]).unwrap();
    assert!(archive.append(segment.number, object, false).await.unwrap());
}
