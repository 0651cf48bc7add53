//! Relays behind one address, as with `--relay-advertise`.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::requests::{address, first, only_from_sin, post, relay};
use crate::tests::bed::{Origin, echo, status};

/// A TCP load balancer that closes its first `dead` connections, as if their nodes were gone, and passes
/// the others to `backend`. Returns its address and the number of its connections.
fn balancer(dead: usize, backend: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, accepted) = (listener.local_addr().unwrap(), Arc::<AtomicUsize>::default());
    let counter = accepted.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if counter.fetch_add(1, Relaxed) >= dead {
                let server = TcpStream::connect(backend).unwrap();
                copy(client.try_clone().unwrap(), server.try_clone().unwrap());
                copy(server, client);
            }
        }
    });
    (address, accepted)
}

fn copy(mut from: TcpStream, mut to: TcpStream) {
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[test]
fn the_only_address_of_a_region_is_tried_again_over_a_few_new_connections() {
    let origin = Origin::start(echo);
    let rule = only_from_sin(&[origin.address]);
    let relay = relay(rule.clone(), &Arc::default());
    for (dead, expected) in [(3, 200), (4, 502)] {
        let (balancer, accepted) = balancer(dead, address(&relay));
        let mut rule = rule.clone();
        rule.retry.attempts = 1;
        let answer = post(&first(rule, &[balancer]), "whole");
        assert_eq!(status(&answer), expected, "{answer}");
        assert_eq!(answer.ends_with("whole"), expected == 200, "{answer}");
        assert_eq!(accepted.load(Relaxed), 4);
    }
}
