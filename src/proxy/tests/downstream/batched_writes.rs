//! Responses that pass through the outbox arrive completely, even if the client's buffers are full.

use std::io::{Read, Write};

use socket2::SockRef;
use tradewind_model::rule::{Action, Respond};

use crate::tests::test_proxy::{TestProxy, forward};

#[test]
fn slow_readers_get_all_responses_before_the_close() {
    const REQUESTS: usize = 100;
    let mut rule = forward(&[]);
    let body = "x".repeat(4_000) + "end";
    rule.action = Action::Respond(Respond { status: 200, headers: Vec::new(), body });
    let proxy = TestProxy::start(rule);

    let request = "GET / HTTP/1.1\r\nhost: a\r\n";
    let requests = format!("{request}\r\n").repeat(REQUESTS - 1);
    let clients = [(); 8].map(|()| {
        let mut client = proxy.client();
        SockRef::from(&client).set_recv_buffer_size(64 << 10).unwrap();
        write!(client, "{requests}{request}connection: close\r\n\r\n").unwrap();
        client
    });

    for mut client in clients {
        let (mut all, mut piece) = (Vec::new(), [0; 16]);
        while let length @ 1.. = client.read(&mut piece).unwrap() {
            all.extend_from_slice(&piece[..length]);
        }
        let all = String::from_utf8(all).unwrap();
        assert_eq!(all.matches("xend").count(), REQUESTS);
        assert!(all.ends_with("xend"));
    }
}
