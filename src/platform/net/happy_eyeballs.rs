//! Races connections to the addresses of a host name (RFC 8305, sections 4 and 5).
//!
//! The next address is tried when the previous attempt fails, or concurrently after a short delay.
//! Otherwise an unresponsive address would use up the whole timeout. After the last address, the
//! name may be resolved again. This module neither resolves names nor uses connections.

use std::future::{Future, poll_fn};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Orders the addresses for connection number `turn`.
///
/// The resolver returns the preferred address family first (RFC 6724). Connections rotate through
/// the addresses of each family. The families alternate, so that an unreachable family costs only
/// one attempt.
pub fn order(addresses: &[IpAddr], turn: usize) -> Vec<IpAddr> {
    let [first, _, ..] = addresses else { return addresses.to_vec() };

    let (mut preferred, mut other): (Vec<IpAddr>, Vec<IpAddr>) =
        addresses.iter().partition(|ip| ip.is_ipv4() == first.is_ipv4());
    for family in [&mut preferred, &mut other] {
        let turn = turn % family.len().max(1);
        family.rotate_left(turn);
    }

    let mut ordered = Vec::with_capacity(addresses.len());
    let mut other = other.into_iter();
    for ip in preferred {
        ordered.push(ip);
        ordered.extend(other.next());
    }
    ordered.extend(other);
    ordered
}

/// Returns the first connection that succeeds, or else the last error, if any attempt was made.
///
/// Addresses that have not failed remain in `addresses`, in order, in case the caller cannot use
/// the connection. `more` resolves further addresses, and is set to `None` once it has completed.
pub async fn first<A: Copy, T, E, F, M>(
    addresses: &mut Vec<A>,
    more: &mut Option<Pin<Box<M>>>,
    connect: impl Fn(A) -> F,
) -> Result<T, Option<E>>
where
    F: Future<Output = Result<T, E>>,
    M: Future<Output = Vec<A>>,
{
    // A single address needs no timer.
    if let ([only], None) = (&addresses[..], &more) {
        let only = *only;
        addresses.clear();
        return connect(only).await.map_err(Some);
    }

    let mut waiting = std::mem::take(addresses).into_iter();
    let mut running: Vec<(A, Pin<Box<F>>)> = Vec::new();
    let mut stagger = pin!(sleep(STAGGER));
    let mut last_error = None;
    let mut resolving = false;

    let outcome = poll_fn(|cx| {
        loop {
            // Poll the running attempts. A failure makes the next attempt due at once.
            let mut index = 0;
            let mut is_next_due = running.is_empty();
            while let Some((_, attempt)) = running.get_mut(index) {
                let Poll::Ready(outcome) = attempt.as_mut().poll(cx) else {
                    index += 1;
                    continue;
                };
                running.remove(index);
                match outcome {
                    Ok(connection) => return Poll::Ready(Ok(connection)),
                    Err(failure) => {
                        last_error = Some(failure);
                        is_next_due = true;
                    }
                }
            }

            // Fail if nothing is left to try, or wait until the next attempt is due.
            if waiting.len() == 0 && more.is_none() {
                let over = running.is_empty();
                return if over { Poll::Ready(Err(last_error.take())) } else { Poll::Pending };
            }
            if !is_next_due && !resolving && stagger.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }

            // Resolve more addresses once the known ones are used up.
            if waiting.len() == 0
                && let Some(more_addresses) = more
            {
                resolving = true;
                waiting = ready!(more_addresses.as_mut().poll(cx)).into_iter();
                *more = None;
            }

            // Start the next attempt.
            resolving = false;
            stagger.as_mut().reset(Instant::now() + STAGGER);
            running.extend(waiting.next().map(|address| (address, Box::pin(connect(address)))));
        }
    });

    let outcome = outcome.await;
    addresses.extend(running.into_iter().map(|(address, _)| address).chain(waiting));
    outcome
}

/// How long an attempt may take before the next one starts concurrently (RFC 8305, section 8).
pub const STAGGER: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::Ready;
    use std::io::ErrorKind;
    use std::net::SocketAddr;

    use super::*;
    #[test]
    fn connections_rotate_over_addresses_of_same_family() {
        let v4 = |last| IpAddr::from([192, 0, 2, last]);
        let v6 = IpAddr::from([0xfd, 0, 0, 0, 0, 0, 0, 1]);
        let addresses = [v4(1), v4(2), v6, v4(3)];
        assert_eq!(order(&addresses, 0), [v4(1), v6, v4(2), v4(3)]);
        assert_eq!(order(&addresses, 1), [v4(2), v6, v4(3), v4(1)]);
        assert_eq!(order(&addresses, usize::MAX), order(&addresses, 0));
        assert_eq!(order(&[v6, v4(1), v4(2)], 1), [v6, v4(2), v4(1)]);
        assert_eq!((order(&[v6], 7), order(&[], 7)), (vec![v6], vec![]));
    }

    /// The result of an attempt after so many milliseconds; `None`: no result.
    type AttemptOutcome = Option<(u64, Result<(), ErrorKind>)>;

    const REFUSED: Result<(), ErrorKind> = Err(ErrorKind::ConnectionRefused);

    /// Connects to addresses with these results; returns the first connection and its time, the
    /// start of each attempt, and the addresses that are left.
    async fn race(
        outcomes: &[AttemptOutcome],
    ) -> (Result<u16, ErrorKind>, u128, Vec<u128>, Vec<u16>) {
        race_with(outcomes, outcomes.len(), &mut None::<Pin<Box<Ready<_>>>>).await
    }

    /// The same with `known` addresses, while `more` resolves others.
    async fn race_with(
        outcomes: &[AttemptOutcome],
        known: usize,
        more: &mut Option<Pin<Box<impl Future<Output = Vec<SocketAddr>>>>>,
    ) -> (Result<u16, ErrorKind>, u128, Vec<u128>, Vec<u16>) {
        let all = 0..u16::try_from(known).unwrap();
        let mut addresses: Vec<_> = all.map(|port| ([192, 0, 2, 1], port).into()).collect();
        let (begun, asked) = (Instant::now(), RefCell::new(Vec::new()));
        let connect = async |address: SocketAddr| {
            asked.borrow_mut().push(begun.elapsed().as_millis());
            let outcome = outcomes[usize::from(address.port())];
            let Some((after, end)) = outcome else { return std::future::pending().await };
            sleep(Duration::from_millis(after)).await;
            end.map(|()| address.port())
        };
        let won = first(&mut addresses, more, connect).await.map_err(Option::unwrap);
        let took = begun.elapsed().as_millis();
        (won, took, asked.take(), addresses.iter().map(SocketAddr::port).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_address_delays_next_attempt_by_250_ms() {
        let raced = race(&[None, Some((20, Ok(()))), None]).await;
        assert_eq!(raced, (Ok(1), 270, vec![0, 250], vec![0, 2]));
        let raced = race(&[None, None, None, Some((1, Ok(())))]).await;
        assert_eq!(raced, (Ok(3), 751, vec![0, 250, 500, 750], vec![0, 1, 2]));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_connect_starts_next_attempt_immediately() {
        let raced = race(&[Some((3, REFUSED)), Some((5, REFUSED)), Some((7, Ok(())))]).await;
        assert_eq!(raced, (Ok(2), 15, vec![0, 3, 8], vec![]));
        // Also by the third while the first has no result; the stagger starts anew.
        let raced = race(&[None, Some((10, REFUSED)), None, Some((40, Ok(())))]).await;
        assert_eq!(raced, (Ok(3), 550, vec![0, 250, 260, 510], vec![0, 2]));
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_connect_attempt_can_still_win_race() {
        let raced = race(&[Some((400, Ok(()))), Some((300, Ok(()))), None]).await;
        assert_eq!(raced, (Ok(0), 400, vec![0, 250], vec![1, 2]));
        let raced = race(&[Some((240, Ok(()))), Some((1, Ok(())))]).await;
        assert_eq!(raced, (Ok(0), 240, vec![0], vec![1]), "no attempt without need");
    }

    #[tokio::test(start_paused = true)]
    async fn returns_last_error_when_all_addresses_fail() {
        let unknown = Err(ErrorKind::NotFound);
        let raced = race(&[Some((300, REFUSED)), Some((10, unknown))]).await;
        assert_eq!(raced, (Err(ErrorKind::ConnectionRefused), 300, vec![0, 250], vec![]));
        let raced = race(&[Some((9, unknown))]).await;
        assert_eq!(raced, (Err(ErrorKind::NotFound), 9, vec![0], vec![]), "the only one");
    }

    #[tokio::test(start_paused = true)]
    async fn resolves_name_again_when_addresses_fail_or_hang() {
        let found = |ports: &[u16]| {
            let found = ports.iter().map(|port| ([192, 0, 2, 1], *port).into()).collect();
            Some(Box::pin(async move {
                sleep(Duration::from_millis(30)).await;
                found
            }))
        };
        let good = Some((5, Ok(())));

        let raced = race_with(&[Some((1, REFUSED)), good], 1, &mut found(&[1])).await;
        assert_eq!(raced, (Ok(1), 36, vec![0, 31], vec![]));

        let raced = race_with(&[None, good], 1, &mut found(&[1])).await;
        assert_eq!(raced, (Ok(1), 285, vec![0, 280], vec![0]));

        let raced = race_with(&[Some((270, Ok(())))], 1, &mut found(&[])).await;
        assert_eq!(raced, (Ok(0), 270, vec![0], vec![]), "a slow attempt is not cancelled");

        let raced = race_with(&[Some((1, REFUSED))], 1, &mut found(&[])).await;
        assert_eq!(raced, (Err(ErrorKind::ConnectionRefused), 31, vec![0], vec![]));

        let mut unused = found(&[1]);
        let raced = race_with(&[good], 1, &mut unused).await;
        assert_eq!((raced.0, raced.1, unused.is_some()), (Ok(0), 5, true), "without need");
    }
}
