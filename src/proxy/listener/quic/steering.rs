//! Steers datagrams to the endpoint that owns their connection.
//!
//! The kernel chooses a socket by the source and destination addresses, so the datagrams of a
//! client that has migrated may arrive at any socket. The connection ids that this proxy issues
//! therefore encode the endpoint and its process. That part is masked with a key, so that observers
//! cannot link ids (RFC 9000, section 5.1).
//!
//! Only the datagrams of migrated clients are forwarded. Their queue is bounded, and drops
//! datagrams when it is full.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use aws_lc_rs::aead::quic::{AES_128, HeaderProtectionKey};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller};
use tradewind_model::lock::Locked;

use super::hot_restart::Bridge;

/// The keys and queues with which the endpoints of a process forward datagrams to their owner.
pub(crate) struct DatagramSteering {
    pub(crate) secret: EndpointSecret,
    mask: Option<HeaderProtectionKey>,
    pub(crate) generation: u8,
    mailboxes: Vec<Mailbox>,
    /// The bridge to the process that had the sockets before.
    pub(crate) before: Mutex<Option<Arc<Bridge>>>,
    /// The bridge to the process that takes the sockets over.
    pub(crate) next: Mutex<Option<Arc<Bridge>>>,
    /// Whether the next process reads the sockets.
    has_left: AtomicBool,
    /// The number of forwarded datagrams.
    pub(crate) passed_on: AtomicU64,
}

/// The secret from which the keys of all endpoints are derived. The next process inherits it.
#[derive(Clone, Copy)]
pub(crate) struct EndpointSecret(pub(crate) [u8; 32]);

/// Identifies the process and the endpoint that own a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndpointId {
    generation: u8,
    endpoint: u16,
}

/// The queue of datagrams that were forwarded to an endpoint.
#[derive(Default)]
struct Mailbox(Mutex<MailboxState>);

#[derive(Default)]
struct MailboxState {
    datagrams: VecDeque<(RecvMeta, Vec<u8>)>,
    waker: Option<Waker>,
}

impl EndpointSecret {
    pub(crate) fn random() -> EndpointSecret {
        EndpointSecret(rand::random())
    }

    pub(crate) fn key(&self, purpose: &str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.0)
    }
}

impl DatagramSteering {
    pub(crate) fn new(
        secret: EndpointSecret,
        generation: u8,
        endpoints: usize,
    ) -> DatagramSteering {
        let key = secret.key("tradewind 2026 connection ids");
        DatagramSteering {
            // This cannot fail, because the key has the right length.
            mask: HeaderProtectionKey::new(&AES_128, &key[..16]).ok(),
            secret,
            generation,
            mailboxes: (0..endpoints).map(|_| Mailbox::default()).collect(),
            before: Mutex::default(),
            next: Mutex::default(),
            has_left: AtomicBool::new(false),
            passed_on: AtomicU64::new(0),
        }
    }

    /// Stops reading the sockets if a next process has taken them over.
    pub(crate) fn leave(&self) {
        let has_next = self.next.locked().is_some();
        self.has_left.store(has_next, Relaxed);
    }

    /// Removes a bridge after the process at its other end has exited.
    pub(crate) fn forget(&self, bridge: &Arc<Bridge>) {
        for process in [&self.before, &self.next] {
            let mut process = process.locked();
            process.take_if(|process| Arc::ptr_eq(process, bridge));
        }
    }

    fn mask(&self, nonce: &[u8]) -> [u8; MASKED_BYTES] {
        let mut sample = [0; 16];
        sample[..NONCE_BYTES].copy_from_slice(nonce);
        self.mask.as_ref().and_then(|key| key.new_mask(&sample).ok()).unwrap_or_default()
    }

    fn encode_id(&self, endpoint_id: EndpointId) -> [u8; CONNECTION_ID_BYTES] {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let [high, low] = endpoint_id.endpoint.to_be_bytes();
        let mask = self.mask(&nonce);

        let mut id = [0; CONNECTION_ID_BYTES];
        id[..NONCE_BYTES].copy_from_slice(&nonce);
        for (at, plain) in [endpoint_id.generation, high, low, 0, 0].into_iter().enumerate() {
            id[NONCE_BYTES + at] = plain ^ mask[at];
        }
        id
    }

    /// Decodes the endpoint from a connection id. Returns `None` if this proxy has not issued the
    /// id.
    fn endpoint_id(&self, id: &[u8]) -> Option<EndpointId> {
        let (nonce, masked) = id.split_at_checked(NONCE_BYTES)?;
        let mask = self.mask(nonce);
        let masked = <[u8; MASKED_BYTES]>::try_from(masked).ok()?;

        let [generation, high, low, 0, 0] = std::array::from_fn(|at| masked[at] ^ mask[at]) else {
            return None;
        };
        Some(EndpointId { generation, endpoint: u16::from_be_bytes([high, low]) })
    }

    /// Returns the endpoint that owns a datagram's connection. Returns `None` if the client chose
    /// the connection id, as it does for its first datagrams.
    fn owner(&self, datagram: &[u8]) -> Option<EndpointId> {
        // In a short header the id follows the first byte. A long header has the id's length at
        // offset 5.
        let id = if datagram.first()? & 0x80 == 0 {
            datagram.get(1..=CONNECTION_ID_BYTES)?
        } else if usize::from(*datagram.get(5)?) == CONNECTION_ID_BYTES {
            datagram.get(6..6 + CONNECTION_ID_BYTES)?
        } else {
            return None;
        };
        self.endpoint_id(id)
    }

    /// Forwards a datagram to the endpoint that owns its connection. Returns false if that endpoint
    /// cannot be reached.
    pub(crate) fn pass_on(&self, about: RecvMeta, datagram: &[u8]) -> bool {
        let Some(endpoint_id) = self.owner(datagram) else { return false };

        if endpoint_id.generation == self.generation {
            let Some(mailbox) = self.mailboxes.get(usize::from(endpoint_id.endpoint)) else {
                return false;
            };
            mailbox.put(about, datagram);
        } else {
            let is_later = endpoint_id.generation.wrapping_sub(self.generation) < 128;
            let process = if is_later { &self.next } else { &self.before };
            let process = process.locked().clone();
            let Some(process) = process else { return false };
            process.send(&about, datagram);
        }

        self.passed_on.fetch_add(1, Relaxed);
        true
    }
}

impl fmt::Debug for DatagramSteering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Steering(generation {})", self.generation)
    }
}

impl Mailbox {
    fn put(&self, about: RecvMeta, datagram: &[u8]) {
        let mut waiting = self.0.locked();
        if waiting.datagrams.len() < WAITING_MAX {
            waiting.datagrams.push_back((about, datagram.to_vec()));
        }

        if let Some(waker) = waiting.waker.take() {
            drop(waiting);
            waker.wake();
        }
    }

    /// Moves queued datagrams into `buffers` and returns their number. Registers the task's waker
    /// if the queue is empty.
    fn take(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        about: &mut [RecvMeta],
    ) -> usize {
        let mut waiting = self.0.locked();
        let mut count = 0;
        for (buffer, about) in buffers.iter_mut().zip(about) {
            let Some((of, datagram)) = waiting.datagrams.pop_front() else { break };
            let length = datagram.len().min(buffer.len());
            buffer[..length].copy_from_slice(&datagram[..length]);
            *about = RecvMeta { len: length, stride: length, ..of };
            count += 1;
        }

        if count == 0 && waiting.waker.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            waiting.waker = Some(cx.waker().clone());
        }
        count
    }
}

/// Generates the connection ids of one endpoint.
pub(crate) struct Ids {
    pub(crate) steering: Arc<DatagramSteering>,
    pub(crate) endpoint: u16,
}

impl ConnectionIdGenerator for Ids {
    fn generate_cid(&mut self) -> ConnectionId {
        let endpoint_id =
            EndpointId { generation: self.steering.generation, endpoint: self.endpoint };
        ConnectionId::new(&self.steering.encode_id(endpoint_id))
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// The socket of one endpoint. It also yields the datagrams that were forwarded to this endpoint.
#[derive(Debug)]
pub(crate) struct SteeredSocket {
    pub(crate) inner: Arc<dyn AsyncUdpSocket>,
    pub(crate) steering: Arc<DatagramSteering>,
    pub(crate) endpoint: u16,
}

impl SteeredSocket {
    /// Forwards the datagrams of other endpoints and removes them from `buffers`. Returns the
    /// number of buffers that still hold data.
    ///
    /// With generic receive offload, a buffer can hold several datagrams, all but the last of the
    /// same size.
    fn keep_own(
        &self,
        buffers: &mut [IoSliceMut<'_>],
        about: &mut [RecvMeta],
        received: usize,
    ) -> usize {
        let own = EndpointId { generation: self.steering.generation, endpoint: self.endpoint };
        let mut kept = 0;

        for at in 0..received {
            let of = about[at];
            let (before, from) = buffers.split_at_mut(at);
            let from = &mut from[0][..of.len];
            let stride = of.stride.max(1);

            // Forward the datagrams of other endpoints, and move the rest to the front of the
            // buffer.
            let mut length = 0;
            for begin in (0..of.len).step_by(stride) {
                let end = of.len.min(begin + stride);
                let datagram = &from[begin..end];
                let is_others = self.steering.owner(datagram).is_some_and(|owner| owner != own);
                let single = RecvMeta { len: datagram.len(), stride: datagram.len(), ..of };
                let is_forwarded = is_others && self.steering.pass_on(single, datagram);
                if !is_forwarded {
                    if length != begin {
                        from.copy_within(begin..end, length);
                    }
                    length += end - begin;
                }
            }
            if length == 0 {
                continue;
            }

            // Move the data to the first free buffer, to close the gap that emptied buffers have
            // left.
            if kept != at {
                before[kept][..length].copy_from_slice(&from[..length]);
            }
            about[kept] = RecvMeta { len: length, ..of };
            kept += 1;
        }

        kept
    }
}

impl AsyncUdpSocket for SteeredSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.inner.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        about: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Deliver the datagrams that other endpoints have forwarded.
        let mailbox = &self.steering.mailboxes[usize::from(self.endpoint)];
        let count = mailbox.take(cx, buffers, about);
        if count > 0 {
            return Poll::Ready(Ok(count));
        }

        // Leave the socket to the next process after a hot restart.
        if self.steering.has_left.load(Relaxed) {
            return Poll::Pending;
        }

        // Read the socket until a datagram belongs to this endpoint.
        loop {
            let received = match ready!(self.inner.poll_recv(cx, buffers, about)) {
                Ok(received) => received,
                Err(error) => {
                    // Hide the error from quinn, which would end the endpoint while the node still
                    // advertises HTTP/3.
                    tracing::warn!(%error, "failed to receive datagrams; retrying");
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
            };

            let kept = self.keep_own(buffers, about, received);
            if kept > 0 {
                return Poll::Ready(Ok(kept));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }
}

/// The length of a connection id. Four random bytes are followed by the masked part: the process
/// generation, the endpoint and two zeros.
///
/// Browsers begin with ids of 8 bytes, which therefore cannot be mistaken for the proxy's ids.
const CONNECTION_ID_BYTES: usize = NONCE_BYTES + MASKED_BYTES;
const NONCE_BYTES: usize = 4;
const MASKED_BYTES: usize = 5;
/// The most datagrams that are queued for one endpoint, about 1.5 MB in total.
const WAITING_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    fn datagram(id: &[u8]) -> Vec<u8> {
        [&[0x40], id, b"rest"].concat()
    }

    #[test]
    fn connection_id_reveals_endpoint_only_with_key() {
        let steering = DatagramSteering::new(EndpointSecret([1; 32]), 3, 2);
        let endpoint_id = EndpointId { generation: 3, endpoint: 700 };
        let (one, other) = (steering.encode_id(endpoint_id), steering.encode_id(endpoint_id));
        assert_eq!(steering.owner(&datagram(&one)), Some(endpoint_id));
        let long = [&[0xc0, 0, 0, 0, 1, CONNECTION_ID_BYTES as u8], &other[..]].concat();
        assert_eq!(steering.owner(&long), Some(endpoint_id));
        assert_ne!(one, other);
        let stranger = DatagramSteering::new(EndpointSecret([2; 32]), 3, 2);
        let strange = (0..64)
            .filter(|_| stranger.endpoint_id(&steering.encode_id(endpoint_id)).is_some())
            .count();
        assert!(strange < 2, "{strange}");
        assert_eq!(steering.owner(b"\x40short"), None);
    }

    /// A socket that only has an address.
    #[derive(Debug)]
    struct Unused;

    impl AsyncUdpSocket for Unused {
        fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
            unreachable!()
        }

        fn try_send(&self, _: &Transmit<'_>) -> io::Result<()> {
            unreachable!()
        }

        fn poll_recv(
            &self,
            _: &mut Context<'_>,
            _: &mut [IoSliceMut<'_>],
            _: &mut [RecvMeta],
        ) -> Poll<io::Result<usize>> {
            unreachable!()
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            unreachable!()
        }
    }

    #[test]
    fn batched_datagrams_are_steered_to_their_endpoints() {
        let steering = Arc::new(DatagramSteering::new(EndpointSecret([1; 32]), 0, 2));
        let [own, other] = [0, 1]
            .map(|endpoint| datagram(&steering.encode_id(EndpointId { generation: 0, endpoint })));
        let socket = SteeredSocket { inner: Arc::new(Unused), steering, endpoint: 0 };

        let received = [other.clone(), [&own[..], &other, &own, b"\x40"].concat()];
        let mut about = received.each_ref().map(|all| RecvMeta {
            len: all.len(),
            stride: own.len(),
            ..RecvMeta::default()
        });
        // The buffers of an endpoint are larger than what arrives.
        let [mut first, mut second] = received.map(|all| [all, vec![0; 100]].concat());
        let mut buffers = [IoSliceMut::new(&mut first), IoSliceMut::new(&mut second)];

        assert_eq!(socket.keep_own(&mut buffers, &mut about, 2), 1);
        let kept = [&own[..], &own, b"\x40"].concat();
        assert_eq!(buffers[0][..about[0].len], kept);
        assert_eq!(socket.steering.passed_on.load(Relaxed), 2);
    }
}
