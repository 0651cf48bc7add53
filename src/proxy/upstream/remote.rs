//! What a connection knows about its other end.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use crate::transport::node_identity::OwnCertificate;
use crate::upstream::names::{Replica, TargetName};
use crate::upstream::path::NetworkPath;
use crate::upstream::silence::ConnectionWatch;
use crate::upstream::stream::TargetStream;

/// The other end of a connection.
#[derive(Clone, Default)]
pub(crate) struct Remote<W = Rc<ConnectionWatch>> {
    /// The intended replica and the address actually connected to, if that is not the replica's own
    /// address.
    pub(crate) stands_in: Option<(Arc<Replica>, IpAddr)>,
    /// The target's host name, if no certificate has confirmed the address.
    pub(crate) unverified_name: Option<Arc<TargetName>>,
    /// Whether the peer is a relay, which distinguishes its own failures from its targets'
    /// failures.
    pub(crate) is_relay: bool,
    /// Whether a lost packet delays the other streams of an HTTP/2 connection noticeably.
    pub(crate) is_distant: bool,
    /// Whether the TCP connection reaches all the way to the peer, which is not so on a detour.
    pub(crate) is_end_to_end: bool,
    /// The certificate that this node has shown, if the connection leads to a relay.
    pub(crate) own_certificate: Option<OwnCertificate>,
    pub(crate) path: NetworkPath,
    pub(crate) watch: W,
}

/// The stream of an idle connection on its way to another thread.
pub(super) struct DetachedStream {
    stream: Box<dyn TargetStream>,
    remote: Remote<()>,
}

impl Remote {
    /// Whether the connection should get no new requests.
    pub(crate) fn is_outdated(&self) -> bool {
        self.stands_in.as_ref().is_some_and(|(replica, ip)| !replica.falls_back_to(*ip))
            || self.unverified_name.as_ref().is_some_and(|name| name.is_removed())
            || self.own_certificate.as_ref().is_some_and(OwnCertificate::is_renewed)
    }
}

impl<W> Remote<W> {
    fn with_watch<V>(self, watch: V) -> Remote<V> {
        let Remote {
            stands_in,
            unverified_name,
            is_relay,
            is_distant,
            is_end_to_end,
            own_certificate,
            path,
            watch: _,
        } = self;
        Remote {
            stands_in,
            unverified_name,
            is_relay,
            is_distant,
            is_end_to_end,
            own_certificate,
            path,
            watch,
        }
    }
}

impl DetachedStream {
    pub(super) fn new(stream: Box<dyn TargetStream>, remote: Remote) -> DetachedStream {
        DetachedStream { stream, remote: remote.with_watch(()) }
    }

    /// Binds the stream to this thread. The caller must add the new watch to the thread's watcher.
    pub(super) fn attach(mut self) -> io::Result<(Box<dyn TargetStream>, Remote)> {
        self.stream.rebind()?;
        let watch = Rc::new(ConnectionWatch::of(&*self.stream));
        Ok((self.stream, self.remote.with_watch(watch)))
    }
}
