//! Tests of requests that get no response.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn stalled_segment_write_neither_ends_the_lease_nor_starts_a_failover() {
    let mut world = ShippingFixture::new();
    let lease = Duration::from_secs(6);
    world.ship.lease = Some(lease);
    let leader = world.lead().await;
    shipped(&leader).await;
    let following = tokio::spawn(world.standby("second").lead());
    world
        .faults
        .add(Rule::next(Op::Put, 1, Fault::Delay(Duration::from_secs(3600))));
    let began = std::time::Instant::now();
    while began.elapsed() < lease * 3 / 2 {
        put(&leader.store, "t1a", "served").await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(!following.is_finished(), "the standby has taken over");
    following.abort();
}
