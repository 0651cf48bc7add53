//! A link whose packets can vanish. A socket filter drops them before TCP sees them, and needs no privilege.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::thread::spawn;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tradewind_platform::net::tcp::{self, Unacknowledged};

use super::test_proxy::eventually;

/// Passes the connections to its address on to a server.
pub(super) struct Link {
    pub(super) address: SocketAddr,
    listener: TcpListener,
    accepted: Mutex<Vec<Arc<TcpStream>>>,
    /// How many connections there were at the cut, and the bytes that have arrived over those since.
    cut: AtomicUsize,
    received: AtomicUsize,
    ended: AtomicUsize,
}

/// Drops all packets that arrive for this socket.
#[cfg(target_os = "linux")]
pub(crate) fn drop_packets(socket: &impl AsFd) {
    const BPF_RETURN: u16 = 6;
    SockRef::from(socket).attach_filter(&[socket2::SockFilter::new(BPF_RETURN, 0, 0, 0)]).unwrap();
}

/// Undoes `drop_packets`, if it was called for this socket.
#[cfg(target_os = "linux")]
pub(crate) fn pass_packets(socket: &impl AsFd) {
    let _ = SockRef::from(socket).detach_filter();
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn drop_packets(_: &impl AsFd) {
    panic!("this test needs the socket filters of Linux");
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn pass_packets(_: &impl AsFd) {}

impl Link {
    pub(super) fn to(server: SocketAddr) -> Arc<Link> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let link = Arc::new(Link {
            address: listener.local_addr().unwrap(),
            listener: listener.try_clone().unwrap(),
            accepted: Mutex::default(),
            cut: AtomicUsize::new(0),
            received: AtomicUsize::new(0),
            ended: AtomicUsize::new(0),
        });
        let shared = link.clone();
        spawn(move || {
            for near in listener.incoming().flatten().map(Arc::new) {
                let far = Arc::new(TcpStream::connect(server).unwrap());
                let number = shared.connections();
                shared.accepted.lock().unwrap().push(near.clone());
                let (link, from, to) = (shared.clone(), near.clone(), far.clone());
                spawn(move || link.pass(number, &from, &to));
                spawn(move || {
                    let _ = io::copy(&mut &*far, &mut &*near);
                    near.shutdown(Shutdown::Write)
                });
            }
        });
        link
    }

    /// How many connections there have been.
    pub(super) fn connections(&self) -> usize {
        self.accepted.lock().unwrap().len()
    }

    pub(super) fn received(&self) -> usize {
        self.received.load(Relaxed)
    }

    /// Whether a client has sent bytes that the link has not acknowledged.
    pub(super) fn has_lost_bytes(&self) -> bool {
        self.accepted.lock().unwrap().iter().filter_map(|near| near.peer_addr().ok()).any(
            |client| matches!(tcp::unanswered(client, self.address), Unacknowledged::Bytes(1..)),
        )
    }

    /// Silences the open connections. New ones work.
    pub(super) fn cut(&self) {
        self.accepted.lock().unwrap().iter().for_each(drop_packets);
        self.cut.store(self.connections(), Relaxed);
    }

    /// Silences new connections too.
    pub(super) fn vanish(&self) {
        drop_packets(&self.listener);
        self.cut();
    }

    /// Lets packets pass again.
    pub(super) fn restore(&self) {
        self.accepted.lock().unwrap().iter().for_each(pass_packets);
    }

    /// Lets packets pass again, waits until all connections have ended, and returns the bytes that came late.
    pub(super) fn repair(&self) -> usize {
        let before = self.received.load(Relaxed);
        self.restore();
        for socket in self.accepted.lock().unwrap().iter() {
            let socket = SockRef::from(&**socket);
            // The first reset was lost, and a probe provokes another one.
            socket
                .set_tcp_keepalive(&TcpKeepalive::new().with_time(Duration::from_secs(1)))
                .unwrap();
        }
        eventually("all connections have ended", || self.ended.load(Relaxed) == self.connections());
        self.received.load(Relaxed) - before
    }

    fn pass(&self, number: usize, mut from: &TcpStream, mut to: &TcpStream) {
        let mut bytes = [0; 4_096];
        while let Ok(length @ 1..) = from.read(&mut bytes) {
            if number < self.cut.load(Relaxed) {
                self.received.fetch_add(length, Relaxed);
            }
            let _ = to.write_all(&bytes[..length]);
        }
        let _ = to.shutdown(Shutdown::Both);
        self.ended.fetch_add(1, Relaxed);
    }
}
