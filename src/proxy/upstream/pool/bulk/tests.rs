//! Which connection a request takes beside downloads, and how many connections the pool keeps.

use std::future::poll_fn;
use std::net::Ipv4Addr;
use std::sync::Arc;

use http::{Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::{LocalSet, yield_now};
use tokio::time::{interval, sleep};
use tradewind_model::rule::Scheme;
use tradewind_telemetry::clock::Clock;

use super::*;
use crate::tests::upstream::dialling::named;
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::pool::Lease;
use crate::upstream::remote::Remote;

const FAR: bool = true;
const PIECE_INTERVAL: Duration = Duration::from_millis(100);
/// A download of such pieces occupies its connection, and takes 45 s until loopback counts as a clear line.
const MAX_LATER_PIECE: usize = 4_000;

/// Responds without an end, in pieces of as many bytes as the path says. Only the first one can be large.
async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let mut piece = vec![0; request.uri().path()[1..].parse().unwrap()];
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        spawn_local(async move {
            let mut pieces = interval(PIECE_INTERVAL);
            while body.send_data(piece.clone().into(), false).is_ok() {
                piece.truncate(MAX_LATER_PIECE);
                pieces.tick().await;
            }
        });
    }
}

/// Sends a request, and waits for the head of its response.
async fn ask(mut lease: Lease, piece_bytes: usize) -> Lease {
    let body = RequestBody::empty(&BodyProgress::new(Clock::new(), tokio::time::Instant::now()));
    lease.begin_http2(Request::get(format!("http://a/{piece_bytes}")).body(body).unwrap());
    poll_fn(|cx| lease.poll_head(cx)).await.unwrap();
    lease
}

async fn read(lease: &mut Lease) {
    while poll_fn(|cx| lease.poll_frame(cx)).await.is_some() {}
}

/// Whether a stream occupies its connection after a minute of reading, and then a pause of the reader.
async fn occupies(is_distant: bool, piece_bytes: usize, pause: Duration) -> bool {
    let (near, far) = tokio::io::duplex(1 << 16);
    let connection = Rc::new(
        Multiplexed::open(Box::new(near), Remote { is_distant, ..Remote::default() })
            .await
            .unwrap(),
    );
    spawn_local(serve(far));

    let (to, dialer) = named(Scheme::H2c, 1, &[]);
    let pool = ConnectionPool::new(dialer, IdleBudget::unlimited());
    let mut lease = ask(pool.lease_shared(connection.clone(), &to), piece_bytes).await;
    assert!(timeout(Duration::from_mins(1), read(&mut lease)).await.is_err());
    sleep(pause).await;

    let occupants = connection.bulk.occupants();
    drop(lease);
    assert_eq!(connection.bulk.occupants(), 0);
    occupants == 1
}

#[tokio::test(start_paused = true)]
async fn only_active_long_distance_download_occupies_connection() {
    let test = async {
        assert!(occupies(FAR, 5_000, Duration::ZERO).await);
        assert!(occupies(FAR, 5_000, Duration::from_secs(2)).await, "packets were lost");
        assert!(!occupies(FAR, 5_000, Duration::from_secs(4)).await, "the player has paused");
        assert!(!occupies(FAR, 1_000, Duration::ZERO).await, "an event stream");
        assert!(!occupies(!FAR, 5_000, Duration::ZERO).await, "the same region");
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn downloads_get_dedicated_connections_up_to_limit() {
    let test = async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn_local(serve(stream));
            }
        });
        let (to, mut dialer) = named(Scheme::H2c, port, &[Ipv4Addr::LOCALHOST.into()]);
        dialer.distance = Some(Arc::new(|_| Duration::from_millis(10)));
        let pool = ConnectionPool::new(dialer, IdleBudget::unlimited());
        let occupants = || -> Vec<_> {
            let shared = pool.shared.borrow();
            let accepted = shared[&to].connections.iter().filter(|it| is_accepted(it));
            accepted.map(|it| it.bulk.occupants()).collect()
        };

        let mut downloads = tokio::task::JoinSet::new();
        for count in 1..=MAX_CONNECTIONS + 2 {
            let mut lease = ask(pool.open(&to, false).await.unwrap().0, 250_000).await;
            downloads.spawn_local(async move { read(&mut lease).await });

            let connections = MAX_CONNECTIONS.min(count + FREE_CONNECTIONS);
            while occupants().iter().sum::<usize>() < count || occupants().len() < connections {
                yield_now().await;
            }
        }
        assert_eq!(occupants(), [1, 1, 1, 1, 1, 1, 2, 2]);

        downloads.shutdown().await;
        pool.sweep(Instant::now());
        assert_eq!(occupants(), [0; MAX_CONNECTIONS]);
        pool.sweep(Instant::now() + EXTRA_IDLE_AGE);
        assert_eq!(occupants(), [0]);
    };
    LocalSet::new()
        .run_until(timeout(Duration::from_mins(1), test))
        .await
        .expect("extra connections are opened");
}
