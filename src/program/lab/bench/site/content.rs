//! The responses of one page view, and the headers with which a browser requests them.
//!
//! The style sheet and the script are files of the dashboard, so they compress realistically. Pages
//! and JSON list generated products, and images are random bytes. The content is the same in every
//! run.

use std::sync::LazyLock;

use bytes::Bytes;
use http::Request;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_control::port::page::assets;

use crate::lab::bench::certificate::NAME;

/// Every path of the site begins with this.
pub(super) const PREFIX: &str = "/shop/";

/// What a browser requests for one page, in this order.
pub(in crate::lab::bench) static PAGE_VIEW: LazyLock<Vec<Resource>> = LazyLock::new(page_view);

static STYLE: LazyLock<String> = LazyLock::new(|| dashboard_files(&["style.css"]));
static SCRIPT: LazyLock<String> =
    LazyLock::new(|| dashboard_files(&["app.js", "graphics/chart.js", "pages/rules.js"]));

fn dashboard_files(names: &[&str]) -> String {
    names.iter().map(|name| assets::content(name).expect("the dashboard has this file")).collect()
}

/// What Chrome sends with every request to a site at which its user is signed in.
const BROWSER_HEADERS: [(&str, &str); 10] = [
    ("sec-ch-ua", r#""Chromium";v="140", "Not=A?Brand";v="24", "Google Chrome";v="140""#),
    ("sec-ch-ua-mobile", "?0"),
    ("sec-ch-ua-platform", "\"Windows\""),
    (
        "user-agent",
        "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) \
         Chrome/140.0.0.0 Safari/537.36",
    ),
    ("sec-fetch-site", "same-origin"),
    ("referer", "https://bench.example/products?page=1"),
    ("accept-encoding", "gzip, deflate, br, zstd"),
    ("accept-language", "en-GB,en;q=0.9,de;q=0.8"),
    ("cookie", "session=5f0c1e9a7b3d4c68a2e1f7d09b8c6a435e2d1f0a9c8b7e6d"),
    ("cookie", "consent=necessary%2Cstatistics"),
];

/// One response of the site.
pub(in crate::lab::bench) struct Resource {
    pub(in crate::lab::bench) path: String,
    kind: ResourceKind,
    pub(super) body: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ResourceKind {
    Html,
    Css,
    JavaScript,
    Json,
    Image,
}

impl Resource {
    /// Whether the resource is text, which a proxy has to compress.
    pub(super) fn is_text(&self) -> bool {
        self.kind != ResourceKind::Image
    }

    /// Builds the request that a browser would send for this resource.
    pub(super) fn request(&self) -> http::Result<Request<()>> {
        let (accept, mode, destination) = match self.kind {
            ResourceKind::Html => {
                ("text/html,application/xhtml+xml,*/*;q=0.8", "navigate", "document")
            }
            ResourceKind::Css => ("text/css,*/*;q=0.1", "no-cors", "style"),
            ResourceKind::JavaScript => ("*/*", "no-cors", "script"),
            ResourceKind::Json => ("application/json", "cors", "empty"),
            ResourceKind::Image => ("image/avif,image/webp,image/*,*/*;q=0.8", "no-cors", "image"),
        };

        let mut request = Request::get(format!("https://{NAME}{}", self.path))
            .header("accept", accept)
            .header("sec-fetch-mode", mode)
            .header("sec-fetch-dest", destination)
            .header("priority", if self.is_text() { "u=1" } else { "u=2, i" });
        for (name, value) in BROWSER_HEADERS {
            request = request.header(name, value);
        }
        request.body(())
    }

    /// The whole response of the origin, in HTTP/1.1.
    pub(in crate::lab::bench) fn response(&self) -> Vec<u8> {
        let (media_type, caching) = match self.kind {
            ResourceKind::Html => ("text/html; charset=utf-8", "private, no-cache"),
            ResourceKind::Css => ("text/css", "max-age=86400"),
            ResourceKind::JavaScript => ("text/javascript", "max-age=86400"),
            ResourceKind::Json => ("application/json", "private, no-cache"),
            ResourceKind::Image => ("image/webp", "max-age=86400"),
        };

        let head = format!(
            "HTTP/1.1 200 OK\r\ndate: Mon, 05 Jan 2026 10:00:00 GMT\r\n\
             content-type: {media_type}\r\ncontent-length: {}\r\ncache-control: {caching}\r\n\
             etag: \"{:.16}\"\r\n\r\n",
            self.body.len(),
            blake3::hash(&self.body).to_hex().as_str(),
        );
        [head.as_bytes(), &self.body].concat()
    }
}

/// The names and sizes of the responses, for the report.
pub(in crate::lab::bench) fn summary() -> String {
    let describe = |resource: &Resource| {
        let name = resource.path.trim_start_matches(PREFIX);
        format!("{name} {:.0}", resource.body.len() as f64 / 1024.0)
    };
    let all: Vec<String> = PAGE_VIEW.iter().map(describe).collect();
    format!("resource sizes per page view (KiB): {}", all.join(", "))
}

fn page_view() -> Vec<Resource> {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut all = Vec::new();
    let mut add = |name: &str, kind, body: Vec<u8>| {
        all.push(Resource { path: format!("{PREFIX}{name}"), kind, body: body.into() });
    };

    add("index.html", ResourceKind::Html, html(&mut rng, 16).into());
    add("style.css", ResourceKind::Css, STYLE.as_str().into());
    add("app.js", ResourceKind::JavaScript, SCRIPT.as_str().into());
    add("cart.json", ResourceKind::Json, json(&mut rng, 2).into());
    add("offers.json", ResourceKind::Json, json(&mut rng, 4).into());

    for (number, kib) in [2, 8, 16, 32, 48].into_iter().enumerate() {
        let image = (0..kib << 10).map(|_| rng.random::<u8>()).collect();
        add(&format!("{number}.webp"), ResourceKind::Image, image);
    }
    all
}

/// Generates an HTML page of at least `kib` KiB.
fn html(rng: &mut ChaCha8Rng, kib: usize) -> String {
    let mut page = "<!doctype html>\n<title>Products</title>\n<ul>\n".to_string();
    while page.len() < kib << 10 {
        let id = rng.random::<u32>();
        let price = rng.random_range(1..500);
        let name = words(rng, 3);
        let text = words(rng, 12);
        page += &format!(
            "<li class=\"product\"><a href=\"/products/{id:x}\"><img src=\"/images/{id:x}.webp\" \
             alt=\"{name}\" loading=\"lazy\"><h2>{name}</h2></a><p>{text}</p>\
             <span class=\"price\">{price}.99</span></li>\n"
        );
    }
    page + "</ul>\n"
}

/// Generates a JSON list of at least `kib` KiB.
fn json(rng: &mut ChaCha8Rng, kib: usize) -> String {
    let mut products = Vec::new();
    while products.iter().map(String::len).sum::<usize>() < kib << 10 {
        let id = rng.random::<u32>();
        let cents = rng.random_range(100..50_000);
        let name = words(rng, 3);
        let in_stock = rng.random::<bool>();
        products.push(format!(
            r#"{{"id":"{id:x}","name":"{name}","priceCents":{cents},"inStock":{in_stock}}}"#
        ));
    }
    format!("[{}]", products.join(","))
}

/// Draws `count` random words from the script, so that they have realistic frequencies.
fn words(rng: &mut ChaCha8Rng, count: usize) -> String {
    static WORDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let words = SCRIPT.split(|letter: char| !letter.is_ascii_lowercase());
        words.filter(|word| word.len() > 2).collect()
    });
    WORDS.sample(rng, count).copied().collect::<Vec<&str>>().join(" ")
}
