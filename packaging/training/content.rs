//! The bodies of requests and responses: the same text in every run, which compresses like a page.

use std::sync::LazyLock;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub(crate) type Body = BoxBody<Bytes, !>;

pub(crate) const MAX_SIZE: usize = 2 << 20;
const CHUNK_SIZE: usize = 6_000;

static TEXT: LazyLock<Bytes> = LazyLock::new(|| {
    let mut rng = SmallRng::seed_from_u64(1);
    let words: Vec<String> = (0..2_000)
        .map(|_| (0..rng.random_range(2..10)).map(|_| rng.random_range('a'..='z')).collect())
        .collect();
    let mut text = String::new();
    while text.len() < MAX_SIZE {
        let id = rng.random_range(0..100_000);
        text += &format!("<li class=\"item\"><a href=\"/products/{id}\">");
        for _ in 0..rng.random_range(1..12) {
            // As in real text, a few words are much more frequent than the others.
            let rank = rng.random_range(1..words.len());
            text += &words[rng.random_range(0..rank) * rank / words.len()];
            text += " ";
        }
        text += "</a></li>\n";
    }
    text.into()
});

/// A body whose length is known in advance.
pub(crate) fn sized(size: usize) -> Body {
    Full::new(TEXT.slice(..size)).boxed()
}

/// A body without a length, which HTTP/1.1 sends in chunks.
pub(crate) fn streamed(size: usize, trailers: Option<HeaderMap>) -> Body {
    let chunks = TEXT[..size].chunks(CHUNK_SIZE).map(|chunk| Frame::data(TEXT.slice_ref(chunk)));
    let frames: Vec<_> = chunks.chain(trailers.map(Frame::trailers)).map(Ok).collect();
    StreamBody::new(tokio_stream::iter(frames)).boxed()
}
