//! Keeps the kernel from ending the connection of a client that only pauses.
//!
//! The kernel's timeout (`TCP_USER_TIMEOUT`) starts when the client's receive window closes. A
//! write blocks only later, or never if the rest of the response fits into the socket. A connection
//! that sends much data therefore checks the socket's state periodically.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::Instant;
use tradewind_platform::net::tcp;

use crate::transport::reused_timer::Timer;

#[derive(Default)]
pub(super) struct PauseWatch {
    /// The bytes written since the socket's state was last checked.
    written: usize,
    active: Option<Box<ActiveWatch>>,
}

struct ActiveWatch {
    timer: Timer,
    /// When the client was last known to read.
    reading: Instant,
    is_extended: bool,
}

impl PauseWatch {
    pub(super) fn wrote(&mut self, bytes: usize) {
        self.written = self.written.saturating_add(bytes);
    }

    /// Records that a blocked write has made progress.
    pub(super) fn resumed(&mut self, socket: &TcpStream) {
        if let Some(active) = &mut self.active {
            active.resume(socket);
        }
    }

    /// Whether bytes may be waiting in the socket.
    pub(super) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Whether `poll` needs to be called. Check this whenever the connection waits.
    #[inline]
    pub(super) fn is_due(&self, cx: &Context<'_>) -> bool {
        match &self.active {
            Some(active) => !active.timer.will_wake(cx),
            None => self.written >= MIN_WINDOW,
        }
    }

    #[cold]
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, socket: &TcpStream) {
        if self.active.is_none() && self.written >= MIN_WINDOW {
            let reading = Instant::now();
            self.active = Some(Box::new(ActiveWatch {
                timer: Timer::new(reading + INTERVAL),
                reading,
                is_extended: false,
            }));
        }

        while let Some(active) = &mut self.active
            && Pin::new(&mut active.timer).poll(cx).is_ready()
        {
            let has_written = std::mem::take(&mut self.written) > PING_BYTES;
            if tcp::extend_pause(socket, active.reading.elapsed()) {
                active.is_extended = true;
                active.timer.reset(Instant::now() + PAUSED_INTERVAL);
                continue;
            }

            active.resume(socket);
            active.timer.reset(active.reading + INTERVAL);
            if !has_written {
                self.active = None;
            }
        }
    }
}

impl ActiveWatch {
    fn resume(&mut self, socket: &TcpStream) {
        self.reading = Instant::now();
        if std::mem::take(&mut self.is_extended) {
            tcp::limit_unacknowledged(socket);
        }
    }
}

/// The smallest amount of data that can fill a client's receive window.
const MIN_WINDOW: usize = 32 << 10;
/// The most bytes that an idle connection sends between two checks.
const PING_BYTES: usize = 128;
const INTERVAL: Duration = Duration::from_secs(30);
const PAUSED_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::task::Waker;

    use super::*;

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    async fn paused_client_is_watched_until_it_reads_buffered_response() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (socket, mut watch) = (listener.accept().await.unwrap().0, PauseWatch::default());
        socket.writable().await.unwrap();
        while let Ok(bytes) = socket.try_write(&[0; MIN_WINDOW]) {
            watch.wrote(bytes);
        }

        let mut response = vec![0; watch.written];
        let is_paused = || tcp::extend_pause(&socket, Duration::ZERO);
        crate::tests::test_proxy::eventually("the window is closed", is_paused);
        tokio::time::pause();

        for expected in [true, false] {
            for _ in 0..10 {
                let cx = &mut Context::from_waker(Waker::noop());
                if watch.is_due(cx) {
                    watch.poll(cx, &socket);
                }
                tokio::time::sleep(INTERVAL * 2).await;
            }
            assert_eq!(watch.active.as_ref().map(|it| it.is_extended), expected.then_some(true));
            client.read_exact(&mut std::mem::take(&mut response)).unwrap();
        }
    }
}
