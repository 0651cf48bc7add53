//! Authentication at etcd: one token serves all requests.
//!
//! Authentication runs in a background task, because etcd may take longer to check a password than
//! one request waits. If that request times out, the next one still gets the token.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tradewind_control::port::background;
use tradewind_proto::etcd::AuthenticateRequest;
use tradewind_proto::etcd::auth_client::AuthClient;

/// An authentication token, or `None` if authentication is not in use.
pub(super) type Token = Option<MetadataValue<Ascii>>;

/// The user and the token of one orchestrator.
pub(super) struct Authentication {
    user: Option<(String, String)>,
    state: watch::Sender<State>,
}

#[derive(Clone)]
enum State {
    /// There is no token. Holds the error if the last attempt has failed.
    Out(Option<Status>),
    UnderWay,
    In(Token),
}

impl Authentication {
    pub(super) fn new(user: Option<(String, String)>) -> Authentication {
        Authentication { user, state: watch::Sender::new(State::Out(None)) }
    }

    /// Returns the token for requests. If there is none yet, authenticates over `channel`.
    pub(super) async fn token(&self, channel: &Channel) -> Result<Token, Status> {
        let Some(user) = &self.user else { return Ok(None) };

        let mut changes = self.state.subscribe();
        self.state.send_if_modified(|state| {
            let is_out = matches!(state, State::Out(_));
            if is_out {
                *state = State::UnderWay;
                background::spawn(authenticate(channel.clone(), user.clone(), self.state.clone()));
            }
            is_out
        });

        loop {
            let state = changes.borrow_and_update().clone();
            match state {
                State::In(token) => return Ok(token),
                State::Out(why) => {
                    return Err(
                        why.unwrap_or_else(|| Status::unavailable("authentication has ended"))
                    );
                }
                State::UnderWay => {}
            }
            if changes.changed().await.is_err() {
                return Err(Status::unavailable("authentication was cancelled"));
            }
        }
    }

    /// Whether an error means that the token is no longer valid. If so, discards the token, so that
    /// the next request authenticates again.
    pub(super) fn invalidates_token(&self, status: &Status, used: &Token) -> bool {
        let message = status.message();
        let is_over = status.code() == Code::Unauthenticated
            || message.contains("revision of auth store")
            // Authentication was enabled in the meantime.
            || message.contains("user name is empty");
        if !is_over || self.user.is_none() {
            return false;
        }

        self.state.send_if_modified(|state| {
            let is_same = matches!(state, State::In(token) if token == used);
            if is_same {
                *state = State::Out(None);
            }
            is_same
        });
        true
    }
}

async fn authenticate(channel: Channel, user: (String, String), state: watch::Sender<State>) {
    let (name, password) = user;
    let request = AuthenticateRequest { name, password };
    let answer =
        timeout(AUTHENTICATION_TIMEOUT, AuthClient::new(channel).authenticate(request)).await;

    let result = match answer {
        Ok(Ok(answer)) => MetadataValue::try_from(answer.into_inner().token)
            .map(Some)
            .map_err(|_| Status::internal("etcd returned an invalid auth token")),
        // Continue without a token. This is not an error, because the operator may run `auth
        // enable` later.
        Ok(Err(status)) if status.message().contains("authentication is not enabled") => Ok(None),
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded("etcd authentication request timed out")),
    };

    state.send_replace(match result {
        Ok(token) => State::In(token),
        Err(status) => State::Out(Some(status)),
    });
}

/// The time limit of an authentication. With a high `--bcrypt-cost`, etcd takes seconds to check a
/// password.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);
