//! An HTTP/1.1 server for tests, which answers one request on each connection.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

/// Starts one on a free port. `respond` turns a request head, its lines joined by `\n`, into a
/// [`response`]. Connections without a request, such as those that measure distance, are ignored.
pub fn serve(respond: impl Fn(&str) -> String + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            if !head.is_empty() {
                // The node may have closed the connection.
                let _ = stream.write_all(respond(&head.join("\n")).as_bytes());
            }
        }
    });
    address
}

/// A response that closes its connection.
pub fn response(status: u16, fields: &[&str], body: &str) -> String {
    let fields: String = fields.iter().map(|field| format!("{field}\r\n")).collect();
    let framing = format!("connection: close\r\ncontent-length: {}", body.len());
    let status = http::StatusCode::from_u16(status).unwrap();
    format!("HTTP/1.1 {status}\r\n{fields}{framing}\r\n\r\n{body}")
}
