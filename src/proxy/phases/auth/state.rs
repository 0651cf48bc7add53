//! What traffic threads need to authenticate clients, and the results that they remember.
//!
//! Files and keys are read elsewhere; no traffic thread waits for a disk or for another server here.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::identity::Identity;
use super::password::checker::PasswordChecker;
use super::results::{Digest, Results};
use crate::filters::AuthMethod;
use crate::model::login::{KeySource, User};
use crate::proxy::phases::auth::key_set::KeySet;
use crate::proxy::routes::sites::Routes;

/// The state of authentication at a node.
#[derive(Debug)]
pub(crate) struct AuthState {
    files: ArcSwap<HashMap<String, Arc<Vec<User>>>>,
    keys: ArcSwap<HashMap<KeySource, Arc<KeySet>>>,
    pub(super) passwords: PasswordChecker,
    /// The approvals of auth services. They are far more, and must not displace the passwords.
    pub(super) approvals: Results<Identity>,
    /// A random key: what is remembered of a password cannot be found out.
    secret: [u8; 32],
}

/// The files and key sources that the active rules authenticate with.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct AuthSources {
    pub(crate) files: BTreeSet<String>,
    pub(crate) keys: BTreeSet<KeySource>,
}

impl Default for AuthState {
    fn default() -> AuthState {
        AuthState {
            files: ArcSwap::default(),
            keys: ArcSwap::default(),
            passwords: PasswordChecker::default(),
            approvals: Results::default(),
            secret: rand::random(),
        }
    }
}

impl AuthState {
    /// Replaces what was read from files of the node.
    pub(crate) fn set_files(&self, files: HashMap<String, Arc<Vec<User>>>) {
        self.files.store(Arc::new(files));
    }

    /// The users in a file; `None` while it cannot be read.
    pub(crate) fn file(&self, name: &str) -> Option<Arc<Vec<User>>> {
        self.files.load().get(name).cloned()
    }

    /// Replaces the keys of issuers.
    pub(crate) fn set_keys(&self, keys: HashMap<KeySource, Arc<KeySet>>) {
        self.keys.store(Arc::new(keys));
    }

    pub(crate) fn keys(&self) -> Arc<HashMap<KeySource, Arc<KeySet>>> {
        self.keys.load_full()
    }

    /// Begins the key of a remembered result.
    pub(super) fn digest(&self) -> Digest {
        Digest::new(&self.secret)
    }
}

impl AuthSources {
    /// Those of these rules.
    pub(crate) fn of(routes: &Routes) -> AuthSources {
        let mut sources = AuthSources::default();
        for route in routes.routes() {
            for method in route.payload.policy.filters.auth.all() {
                match method {
                    AuthMethod::Basic(basic) => sources.files.extend(basic.file.clone()),
                    AuthMethod::Token(token) => _ = sources.keys.insert(token.keys.clone()),
                    AuthMethod::Forward(_) => {}
                }
            }
        }
        sources
    }
}
