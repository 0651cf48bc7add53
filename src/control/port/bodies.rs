//! Reads request bodies into a bounded amount of memory, and admits one large document at a time.
//!
//! Parsing a document takes several times the memory of its text. Small documents never wait for a
//! large one. Invariant: memory is reserved as a body arrives, so a slow sender holds only as much
//! as it has sent.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// The memory that the bodies of a port's requests may take.
#[derive(Clone)]
pub struct BodyMemory {
    /// The free memory, with one permit for each KiB.
    free: Arc<Semaphore>,
    /// A single permit, which is held while a large document is processed.
    large: Arc<Semaphore>,
}

/// Reserves a body's share of the memory until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct HeldBody {
    _memory: Arc<[Option<OwnedSemaphorePermit>; 2]>,
}

/// Why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyReadError {
    /// The body exceeds this limit, in bytes.
    #[error("the request body exceeds the limit of {0} bytes")]
    TooLarge(usize),
    #[error("the connection closed before the request was complete")]
    Incomplete,
    /// The memory for bodies is used up.
    #[error("too many concurrent requests; try again later")]
    Full,
    /// The body is large, and has timed out waiting for another large document to be processed.
    #[error("another large document is being processed; try again")]
    Busy,
}

impl BodyMemory {
    /// Creates a budget for `bodies` bodies of `bytes` bytes each.
    pub fn new(bodies: usize, bytes: usize) -> BodyMemory {
        let kib = (bodies * bytes).div_ceil(1 << 10);
        BodyMemory { free: Arc::new(Semaphore::new(kib)), large: Arc::new(Semaphore::new(1)) }
    }

    /// Reads a body of at most `most` bytes. A large body is returned only when no other large body
    /// is being processed. Keep the `HeldBody` until the body is processed.
    pub async fn read<B>(
        &self,
        mut body: B,
        most: usize,
    ) -> Result<(Bytes, HeldBody), BodyReadError>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let declared = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
        // Allocating the declared length is safe, because pages take no memory until they are
        // written to.
        let mut bytes = BytesMut::with_capacity(declared.unwrap_or_default().min(most));
        let mut held: Option<OwnedSemaphorePermit> = None;

        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|_| BodyReadError::Incomplete)?;
            let Ok(data) = frame.into_data() else { continue };
            if bytes.len() + data.len() > most {
                return Err(BodyReadError::TooLarge(most));
            }
            bytes.extend_from_slice(&data);

            // Reserve memory for the bytes that have just arrived.
            let has = held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
            let wanted = u32::try_from(bytes.len().div_ceil(1 << 10) - has).unwrap_or(u32::MAX);
            if wanted == 0 {
                continue;
            }
            let more = self.free.clone().try_acquire_many_owned(wanted);
            let more = more.map_err(|_| BodyReadError::Full)?;
            match &mut held {
                Some(held) => held.merge(more),
                None => held = Some(more),
            }
        }

        // Let only one large body be processed at a time.
        let turn =
            if bytes.len() > SMALL_BODY_BYTES { Some(self.wait_for_turn().await?) } else { None };
        Ok((bytes.freeze(), HeldBody { _memory: Arc::new([held, turn]) }))
    }

    async fn wait_for_turn(&self) -> Result<OwnedSemaphorePermit, BodyReadError> {
        let turn = timeout(TURN_TIMEOUT, self.large.clone().acquire_owned()).await;
        turn.ok().and_then(Result::ok).ok_or(BodyReadError::Busy)
    }
}

/// The size up to which a body does not wait for its turn. Parsing such a document takes only
/// milliseconds and a few MiB.
const SMALL_BODY_BYTES: usize = 256 << 10;
/// How long a large document waits for the large documents ahead of it.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {

    use http_body::Frame;
    use http_body_util::{Full, StreamBody};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    fn body(bytes: usize) -> Full<Bytes> {
        Full::new(Bytes::from(vec![1; bytes]))
    }

    #[tokio::test]
    async fn request_bodies_share_memory_budget() {
        let memory = BodyMemory::new(1, 3 << 10);
        let (sender, frames) = mpsc::channel::<Result<Frame<Bytes>, !>>(1);
        let first = tokio::spawn({
            let memory = memory.clone();
            let body = StreamBody::new(ReceiverStream::new(frames));
            async move { memory.read(body, 4_000).await }
        });

        for _ in 0..2 {
            sender.send(Ok(Frame::data(Bytes::from(vec![1; 1_000])))).await.unwrap();
        }
        drop(sender);
        let (bytes, held) = first.await.unwrap().unwrap();
        assert_eq!((bytes.len(), memory.free.available_permits()), (2_000, 1));

        assert_eq!(memory.read(body(1_025), 4_000).await.unwrap_err(), BodyReadError::Full);
        assert_eq!(
            memory.read(body(4_001), 4_000).await.unwrap_err(),
            BodyReadError::TooLarge(4_000)
        );

        drop(held);
        assert_eq!(memory.free.available_permits(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn large_bodies_queue_while_small_ones_proceed() {
        let memory = BodyMemory::new(4, 1 << 20);
        let first = memory.read(body(SMALL_BODY_BYTES + 1), 1 << 20).await.unwrap();
        memory.read(body(SMALL_BODY_BYTES), 1 << 20).await.unwrap();
        assert_eq!(
            memory.read(body(SMALL_BODY_BYTES + 1), 1 << 20).await.unwrap_err(),
            BodyReadError::Busy
        );
        let second = tokio::spawn({
            let memory = memory.clone();
            async move { memory.read(body(SMALL_BODY_BYTES + 1), 1 << 20).await.map(|_| ()) }
        });
        tokio::task::yield_now().await;
        assert!(!second.is_finished());
        drop(first);
        second.await.unwrap().unwrap();
    }
}
