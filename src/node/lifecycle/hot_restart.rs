//! Hands the listening sockets of a process over to its successor, without refusing a connection.
//!
//! The protocol runs over a Unix socket:
//!
//! 1. The new process checks that it can serve, and sends a greeting.
//! 2. The old process closes its database and sends its listening sockets.
//! 3. The new process reports that it serves.
//! 4. The old process confirms that it stops.
//!
//! Until the last step either side can give up, and the old process keeps serving. If the old
//! process dies instead, the new one continues. Both processes share the accept queue, so no
//! waiting connection is lost.
//!
//! A new process without rules reports this before it serves. The old process then stops only if it
//! has no rules either. A process that is already shutting down hands over the sockets that it has
//! not closed yet.
//!
//! A process requests the HTTP/3 sockets with a different greeting. It then also receives a secret,
//! and a *bridge*: a socket that leads to the old process. Existing HTTP/3 connections stay with
//! the old process, so the new one forwards their datagrams over the bridge.
//!
//! The greeting carries one end of a socket pair. On this side channel, the new process states its
//! rule format, and the old process explains a refusal.
//!
//! All calls block, each step with a deadline. Each side accepts only a process of the same user or
//! of root.

use std::fs;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};
use tradewind_model::rule::RULE_FORMAT;
use tradewind_platform::net::sockets::{BRIDGE_STATE, Datagrams, InheritedSockets};
use tradewind_platform::os;

use super::downgrade::UNSUPPORTED;

/// The old process, which still serves.
pub struct OldProcess {
    stream: UnixStream,
    path: PathBuf,
    /// Whether the old process has confirmed that it stops.
    has_left: AtomicBool,
}

/// A process that has asked for the sockets.
pub(crate) struct NewProcess {
    pub(crate) stream: UnixStream,
    pub(crate) serves_http3: bool,
    /// The rule format of the new process.
    pub(crate) rule_format: u32,
    side_channel: UnixStream,
}

/// No sockets were taken over. The old process keeps serving.
#[derive(Debug)]
pub enum TakeError {
    /// The new process could not serve, for this reason.
    Unprepared(String),
    /// The old process did not hand over.
    Io(io::Error),
}

impl From<io::Error> for TakeError {
    fn from(error: io::Error) -> TakeError {
        TakeError::Io(error)
    }
}

/// Receives the listening sockets of the process at `path`. Returns `None` if no process listens
/// there.
///
/// `prepare` runs only if there is an old process. If `prepare` fails, the old process keeps
/// serving. The HTTP/3 sockets are requested only if `http3` is set.
pub fn take(
    path: &Path,
    http3: bool,
    prepare: impl FnOnce() -> Result<(), String>,
) -> Result<Option<(OldProcess, InheritedSockets)>, TakeError> {
    let greeting = if http3 { GREETING_HTTP3 } else { GREETING };
    let mut attempts = 1;
    let mut prepare = Some(prepare);

    loop {
        let received = connect(path).map_err(TakeError::Io).and_then(|stream| {
            // `prepare` may be slow, so a retry does not repeat it.
            prepare.take().map_or(Ok(()), |prepare| prepare()).map_err(TakeError::Unprepared)?;
            Ok(request(stream, path, greeting)?)
        });

        match received {
            Ok(received) => return Ok(Some(received)),
            Err(TakeError::Io(error)) if is_absent(&error) => return Ok(None),
            // Retry, because the old process may just have ended. Giving up would then leave no
            // process running.
            Err(TakeError::Io(error)) if is_closed(&error) && attempts < MAX_CONNECT_ATTEMPTS => {
                attempts += 1
            }
            Err(error) => return Err(error),
        }
    }
}

fn connect(path: &Path) -> io::Result<UnixStream> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    trusted(runtime.block_on(tokio::net::UnixStream::connect(path))?)
}

fn request(
    mut stream: UnixStream,
    path: &Path,
    greeting: &[u8],
) -> io::Result<(OldProcess, InheritedSockets)> {
    // Send the greeting, with a side channel that states this program's rule format.
    let (mut side_channel, other_end) = UnixStream::pair()?;
    side_channel.write_all(&RULE_FORMAT.to_be_bytes())?;
    send(&stream, &[other_end], greeting[0])?;
    stream.write_all(&greeting[1..])?;

    // Collect the sockets until the last message.
    let mut listeners = Vec::new();
    let mut datagrams = Datagrams::default();
    loop {
        let (marker, mut handles) =
            receive(&stream).map_err(|error| refusal(&side_channel).unwrap_or(error))?;
        match marker {
            MORE => listeners.extend(handles.into_iter().map(TcpListener::from)),
            DATAGRAMS => datagrams.sockets.extend(handles.into_iter().map(UdpSocket::from)),
            BRIDGE => {
                let mut state = [0; BRIDGE_STATE];
                stream.read_exact(&mut state)?;
                datagrams.bridge = handles.pop().map(|bridge| (bridge, state));
            }
            _ => break,
        }
    }

    let mut inherited = InheritedSockets::new(listeners);
    inherited.datagrams = datagrams;
    let has_left = AtomicBool::new(false);
    Ok((OldProcess { stream, path: path.to_owned(), has_left }, inherited))
}

/// The reason that the old process has given before it closed the connection, if any.
fn refusal(side_channel: &UnixStream) -> Option<io::Error> {
    side_channel.set_read_timeout(Some(CLOSE_TIMEOUT)).ok()?;
    io::read_to_string(side_channel).ok().filter(|why| !why.is_empty()).map(io::Error::other)
}

impl OldProcess {
    /// Reports that this process has no rules. Returns true if the old process has none either, and
    /// therefore stops.
    pub(crate) fn confirm_without_rules(&self) -> bool {
        let mut stream = &self.stream;
        let left = stream.write_all(EMPTY).and_then(|()| expect(&mut stream, STOPPING));
        self.has_left.store(left.is_ok(), Relaxed);
        left.is_ok()
    }

    /// Reports that this process serves, and waits until the old one confirms that it stops. Also
    /// succeeds if the old process has died without confirming, because otherwise no process would
    /// serve.
    pub fn replaced(mut self) -> io::Result<()> {
        if self.has_left.load(Relaxed) {
            return Ok(());
        }

        let sent = self.stream.write_all(SERVING);
        let error = match sent.and_then(|()| expect(&mut self.stream, STOPPING)) {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };

        if !is_closed(&error) || is_running(&self.path) {
            return Err(error);
        }
        tracing::warn!(
            %error,
            "the old process exited without confirming the hot restart; continuing anyway"
        );
        Ok(())
    }
}

/// Whether a live process listens at `path`. A killed process closes its sockets one after the
/// other, so connecting is not enough: the connection must also stay open.
fn is_running(path: &Path) -> bool {
    for _ in 0..MAX_CONNECT_ATTEMPTS {
        let mut stream = match UnixStream::connect(path) {
            Ok(stream) => stream,
            Err(error) => return !is_absent(&error),
        };

        let kept =
            stream.set_read_timeout(Some(CLOSE_TIMEOUT)).and_then(|()| stream.read(&mut [0]));
        if kept.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            return true;
        }
    }
    true
}

/// Whether the error means that no process listens, although a socket file may still exist.
fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// Whether the error means that the other process closed the connection.
fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
    )
}

/// The socket at which successors find this process. It has a temporary name until `open`, so that
/// it does not replace the socket of the old process, or of another one that starts at the same
/// time.
pub struct HotRestartSocket {
    listener: Option<tokio::net::UnixListener>,
    temporary: PathBuf,
    path: PathBuf,
}

impl HotRestartSocket {
    /// Binds the socket under its temporary name. Fails if `path` can't be used.
    pub fn make(path: &Path) -> io::Result<HotRestartSocket> {
        check_free(path)?;

        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{}", std::process::id()));
        let temporary = PathBuf::from(temporary);

        // A killed process with the same pid may have left this file behind.
        let _ = fs::remove_file(&temporary);
        let listener = Some(tokio::net::UnixListener::bind(&temporary)?);
        let socket = HotRestartSocket { listener, temporary, path: path.to_owned() };
        fs::set_permissions(&socket.temporary, fs::Permissions::from_mode(0o600))?;
        Ok(socket)
    }

    /// Moves the socket to its final name, so that successors find this process.
    pub fn open(mut self) -> Option<tokio::net::UnixListener> {
        let opened = check_free(&self.path).and_then(|()| fs::rename(&self.temporary, &self.path));
        if let Err(error) = opened {
            let path = self.path.display();
            tracing::error!(
                %path, %error,
                "failed to set up the hot restart socket; hot restarts are unavailable"
            );
            return None;
        }
        self.listener.take()
    }
}

/// Succeeds if `path` does not exist or is a socket.
fn check_free(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => Ok(()),
        Ok(_) => Err(io::Error::other("the path exists and is not a socket")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

impl Drop for HotRestartSocket {
    fn drop(&mut self) {
        // After `open` the file has been renamed, so this fails harmlessly.
        let _ = fs::remove_file(&self.temporary);
    }
}

impl NewProcess {
    /// Checks the user of a new process and reads its greeting.
    pub(crate) fn accept(stream: tokio::net::UnixStream) -> io::Result<NewProcess> {
        let mut stream = trusted(stream)?;
        let (first, mut handles) = receive(&stream)?;
        let mut greeting = [first; GREETING.len()];
        stream.read_exact(&mut greeting[1..])?;
        let serves_http3 = match &greeting {
            GREETING => false,
            GREETING_HTTP3 => true,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };

        let side_channel = handles.pop().ok_or_else(|| io::Error::other(UNSUPPORTED))?;
        let mut side_channel = UnixStream::from(side_channel);

        // The format was written before the greeting, so reading it need not block.
        side_channel.set_nonblocking(true)?;
        let mut bytes = [0; size_of::<u32>()];
        side_channel.read_exact(&mut bytes)?;
        let rule_format = u32::from_be_bytes(bytes);

        Ok(NewProcess { stream, serves_http3, rule_format, side_channel })
    }

    /// Aborts the hot restart before any socket is sent, and returns the reason as an error.
    pub(crate) fn refuse(mut self, why: String) -> io::Error {
        // The new process may be gone.
        let _ = self.side_channel.write_all(why.as_bytes());
        io::Error::other(why)
    }
}

/// Checks that the other process belongs to the same user or to root, and returns a blocking stream
/// with timeouts. Another user could inject sockets, or keep the sockets that it receives.
fn trusted(stream: tokio::net::UnixStream) -> io::Result<UnixStream> {
    let own = rustix::process::geteuid().as_raw();
    let other = stream.peer_cred()?.uid();
    if other != own && other != 0 {
        let why = format!(
            "the other process runs as user {other}, but this process runs as user {own}; run \
             both as the same user"
        );
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }

    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(STEP_TIMEOUT))?;
    stream.set_write_timeout(Some(STEP_TIMEOUT))?;
    Ok(stream)
}

/// Sends the sockets, and waits until the new process serves. A new process without rules is
/// accepted only if `has_rules` is false. After `Ok`, this process must stop.
pub(crate) fn send_sockets(
    mut stream: UnixStream,
    sockets: &[TcpListener],
    http3: Option<&Datagrams>,
    has_rules: bool,
) -> io::Result<()> {
    for chunk in sockets.chunks(SOCKETS_PER_MESSAGE) {
        send(&stream, chunk, MORE)?;
    }
    if let Some(Datagrams { sockets, bridge: Some((bridge, state)) }) = http3 {
        for chunk in sockets.chunks(SOCKETS_PER_MESSAGE) {
            send(&stream, chunk, DATAGRAMS)?;
        }
        send(&stream, std::slice::from_ref(bridge), BRIDGE)?;
        stream.write_all(state)?;
    }
    send::<TcpListener>(&stream, &[], LAST)?;

    stream.set_read_timeout(Some(START_DEADLINE))?;
    let mut reply = [0; SERVING.len()];
    stream.read_exact(&mut reply)?;
    match &reply {
        SERVING => stream.write_all(STOPPING),
        EMPTY if has_rules => {
            Err(io::Error::other("the new process has no rules; check its --data directory"))
        }
        EMPTY => stream.write_all(STOPPING),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn send<T: AsFd>(stream: &UnixStream, sockets: &[T], marker: u8) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_PER_MESSAGE))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let handles: Vec<BorrowedFd<'_>> = sockets.iter().map(AsFd::as_fd).collect();
    if !handles.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(&handles));
    }

    rustix::net::sendmsg(stream, &[IoSlice::new(&[marker])], &mut control, SendFlags::empty())?;
    Ok(())
}

fn receive(stream: &UnixStream) -> io::Result<(u8, Vec<OwnedFd>)> {
    let mut received_handles = Vec::new();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SOCKETS_PER_MESSAGE))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut marker = [0];
    let flags = os::CLOSE_RECEIVED_ON_EXEC;
    let received =
        rustix::net::recvmsg(stream, &mut [IoSliceMut::new(&mut marker)], &mut control, flags)?;

    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(handles) = message {
            received_handles.extend(handles);
        }
    }

    if received.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((marker[0], received_handles))
}

fn expect(stream: &mut impl Read, expected: &[u8]) -> io::Result<()> {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received)?;
    if received == expected { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
}

const GREETING: &[u8; 22] = b"tradewind hand-over 1\n";
/// The greeting of a process that also takes over the HTTP/3 sockets.
const GREETING_HTTP3: &[u8; 22] = b"tradewind hand-over 2\n";
const SERVING: &[u8; 8] = b"serving\n";
/// Sent instead of `SERVING` by a process without rules.
const EMPTY: &[u8; 8] = b"norules\n";
const STOPPING: &[u8] = b"leaving\n";
/// Marks a message with sockets; another message follows.
const MORE: u8 = b'+';
/// Marks a message with sockets of HTTP/3.
const DATAGRAMS: u8 = b'u';
/// Marks the message with the bridge, the socket that carries HTTP/3 datagrams back to the old
/// process. The bridge's state follows.
const BRIDGE: u8 = b'r';
/// Marks the last message.
const LAST: u8 = b'.';
/// Sockets per message; the kernel allows 253.
const SOCKETS_PER_MESSAGE: usize = 64;
/// The timeout of each protocol step in which the other process has no real work to do.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a killed process may take to close its connections.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit on attempts to connect to the old process. If it is exiting, the first connection may
/// succeed and then close. Only a later attempt shows that it is gone.
const MAX_CONNECT_ATTEMPTS: usize = 3;
/// How long a new process may take to load its rules and start serving.
const START_DEADLINE: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    /// The socket of an old process, its end of a connection, and the new process's end.
    fn connected(directory: &Path) -> (UnixListener, UnixStream, OldProcess) {
        let path = directory.join("socket");
        let socket = UnixListener::bind(&path).unwrap();
        let stream = UnixStream::connect(&path).unwrap();
        let (accepted, _) = socket.accept().unwrap();
        (socket, accepted, OldProcess { stream, path, has_left: AtomicBool::new(false) })
    }

    #[test]
    fn hot_restart_succeeds_if_old_process_dies_before_confirming() {
        let directory = tempfile::tempdir().unwrap();
        let (socket, accepted, old) = connected(directory.path());
        drop((socket, accepted));
        old.replaced().unwrap();
        fs::remove_file(directory.path().join("socket")).unwrap();
        let (socket, accepted, old) = connected(directory.path());
        drop(accepted);
        std::thread::scope(|scope| {
            let replaced = scope.spawn(|| old.replaced());
            // The listening socket of a killed process may close last.
            let probe = socket.accept().unwrap();
            drop(socket);
            drop(probe);
            replaced.join().unwrap().unwrap();
        });
    }

    #[test]
    fn old_process_exiting_before_reply_is_treated_as_absent() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let socket = UnixListener::bind(&path).unwrap();
        std::thread::scope(|scope| {
            let taken = scope.spawn(|| take(&path, false, || Ok(())));
            let request = socket.accept().unwrap();
            drop(socket);
            drop(request);
            assert!(taken.join().unwrap().unwrap().is_none());
        });
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn hot_restart_rejects_socket_of_another_user() {
        use rustix::thread::set_thread_res_uid;
        if !rustix::process::geteuid().is_root() {
            // Only root can listen as another user.
            return;
        }

        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o777)).unwrap();
        let path = directory.path().join("socket");
        let listen = || {
            let other = rustix::process::Uid::from_raw(65_534);
            // Changes this thread only.
            set_thread_res_uid(other, other, other).unwrap();
            UnixListener::bind(&path).unwrap()
        };
        let socket = std::thread::scope(|scope| scope.spawn(listen).join().unwrap());

        let Err(TakeError::Io(error)) = take(&path, false, || Ok(())) else {
            panic!("the process of another user is refused")
        };

        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
        let (mut accepted, _) = socket.accept().unwrap();
        assert_eq!(accepted.read(&mut [0]).unwrap(), 0, "it receives no greeting");
    }

    #[test]
    fn hot_restart_fails_if_old_process_keeps_running() {
        let directory = tempfile::tempdir().unwrap();
        let (_socket, accepted, old) = connected(directory.path());
        drop(accepted);
        old.replaced().unwrap_err();
    }

    #[tokio::test]
    async fn new_process_learns_why_hot_restart_was_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        let socket = tokio::net::UnixListener::bind(&path).unwrap();
        let taken = std::thread::spawn(move || take(&path, true, || Ok(())));
        let new = NewProcess::accept(socket.accept().await.unwrap().0).unwrap();
        assert_eq!((new.rule_format, new.serves_http3), (RULE_FORMAT, true));
        new.refuse("it is too old".to_owned());
        let Err(TakeError::Io(error)) = taken.join().unwrap() else { panic!("it is refused") };
        assert_eq!(error.to_string(), "it is too old");
    }
}
