//! Real connections under virtual time, which the kernel does not follow.

use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;
use tradewind_balancer::evidence::ComparisonResult;

use super::*;
use crate::tests::link::drop_packets;
use crate::tests::test_proxy::eventually;
use crate::transport::outbox::Socket;
use crate::upstream::endpoint::Learned;
use crate::upstream::path::NetworkPath;
use crate::upstream::remote::Remote;

/// The two ends of a watched connection, whose comparison probes all have this finding.
fn connected(learned: &Arc<Learned>, finding: ComparisonResult) -> (Watched, std::net::TcpStream) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let near = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    near.set_nonblocking(true).unwrap();
    let near = Socket::new(TcpStream::from_std(near).unwrap());

    let watch = Rc::new(ConnectionWatch::of(&near));
    watch.set_ways(WaysKey { route: 1, ..WaysKey::default() }, || Box::new(finding));
    let remote = Remote { watch, path: NetworkPath::new(learned.clone()), ..Remote::default() };
    let watcher = SilenceWatcher::default();
    watcher.add(&remote.watch, remote.path.clone(), remote.is_relay);
    spawn_local(async move { watcher.run().await });
    (Watched::new(Box::new(near), remote.watch), listener.accept().unwrap().0)
}

async fn ends_within(seconds: u64, connection: &mut Watched) -> bool {
    let read = timeout(Duration::from_secs(seconds), connection.read_u8()).await;
    read.is_ok_and(|it| it.unwrap_err().kind() == ErrorKind::TimedOut)
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn unacknowledged_write_times_out_sooner_if_alternative_works() {
    let test = async {
        for (finding, limit) in
            [(ComparisonResult::OtherTarget(1), 20), (ComparisonResult::NothingPasses, 120)]
        {
            let learned = Arc::<Learned>::default();
            let of_sibling = NetworkPath::new(learned.clone());
            let (mut near, far) = connected(&learned, finding);
            drop_packets(&far);
            near.write_all(b"message").await.unwrap();
            eventually("the kernel retransmits", || near.missed_acknowledgements() >= Some(2));
            assert!(!ends_within(5, &mut near).await);

            let before = near.missed_acknowledgements();
            eventually("it does so again", || near.missed_acknowledgements() > before);
            assert!(!ends_within(limit - 8, &mut near).await, "{finding:?}");
            assert!(of_sibling.is_lost(), "new requests avoid the path long before");
            assert!(ends_within(8, &mut near).await, "{finding:?}");
        }
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn idle_or_blocked_peer_keeps_its_connection() {
    let test = async {
        let (mut near, _far) = connected(&Arc::default(), ComparisonResult::OtherTarget(1));
        near.write_all(b"message").await.unwrap();
        eventually("it is acknowledged", || near.missed_acknowledgements().is_none());
        assert!(!ends_within(3_600, &mut near).await);

        let mut endless = tokio::io::repeat(0);
        let upload = tokio::io::copy(&mut endless, &mut near);
        assert!(timeout(Duration::from_hours(1), upload).await.is_err());
        assert!(near.missed_acknowledgements().is_some(), "bytes wait for the peer");
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn tunnel_through_failed_relay_closes_only_when_awaiting_response() {
    let test = async {
        let learned = Arc::<Learned>::default();
        let (mut near, mut far) = connected(&learned, ComparisonResult::OtherTarget(1));
        near.write_all(b"message").await.unwrap();
        assert!(!ends_within(3_600, &mut near).await);

        // A link that drops only large packets still brings a small answer.
        std::io::Write::write_all(&mut far, b".").unwrap();
        learned.path.set_down(true);
        near.read_u8().await.unwrap();
        assert!(!ends_within(3_600, &mut near).await);

        near.write_all(b"message").await.unwrap();
        assert!(ends_within(25, &mut near).await);
    };
    LocalSet::new().run_until(test).await;
}
