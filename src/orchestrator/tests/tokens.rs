//! Claims about tokens: their records, and random sequences of issuing, revoking and restoring.

use std::collections::BTreeSet;
use std::path::Path;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tonic::{Code, Status};
use tradewind_control::messages::token_proto::token_records;
use tradewind_control::port::caller::{Caller, Right};
use tradewind_control::port::host_permissions::refuse_changes;
use tradewind_identity::grant::Grant;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::marks::revocation_of_writer;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;
use tradewind_proto::v1::{
    CreateGroupTokenRequest, CreateTokenRequest, ListTokensRequest, RevokeRequest,
};
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_test_support::seeds;

use super::cluster::{Cluster, with_token};
use crate::problems::tokens_of_revoked_issuers;

const NAMES: [&str; 5] = ["anna", "bert", "cleo", "dora", "emil"];
const HOUR_MS: u64 = 3_600_000;
/// Writes that tell the limits of `random_request` apart. The first rule exists.
const PROBES: &str = "
- { id: bank, data: { match: { hosts: [bank.test] }, respond: {} } }
- { id: shop-bank, data: { match: { hosts: [bank.test] }, respond: {} } }
- { id: shop-eu-web, data: { match: { hosts: [eu.shop.test] }, respond: {} } }
- { id: shop-us-web, data: { match: { hosts: [us.shop.test] }, respond: {} } }
- { id: shop-eu-all, data: { respond: {} } }
- { id: shop-eu-pool, data: { pool: { name: shop/eu } } }
- { id: shop-us-pool, data: { pool: { name: shop/us } } }
";

/// A token, and what the test knows about it.
struct Token {
    text: String,
    grant: Grant,
    /// Its own index, and those of the limited tokens from which it derives.
    lineage: Vec<usize>,
}

/// What has to be true, kept apart from the orchestrator.
struct Model {
    tokens: Vec<Token>,
    /// The ledger that the nodes hold, and the tokens that it revokes by name.
    at_nodes: (Ledger, BTreeSet<usize>),
    /// The store of the last backup, and the same.
    backup: (Vec<u8>, BTreeSet<usize>),
    /// The tokens that the orchestrator's store revokes by name.
    revoked: BTreeSet<usize>,
    ever_revoked: BTreeSet<String>,
}

async fn issue(cluster: &Cluster, by: &str, request: CreateTokenRequest) -> Result<String, Status> {
    let mut client = IdentityServiceClient::new(cluster.channel(None).await);
    Ok(client.create_token(with_token(by, request)).await?.into_inner().token)
}

async fn revoke(cluster: &Cluster, name: &str) -> bool {
    let request = RevokeRequest { name: name.to_owned(), drain: false };
    let mut client = IdentityServiceClient::new(cluster.channel(None).await);
    client.revoke(with_token(&cluster.operator, request)).await.is_ok()
}

fn operator(name: &str, valid_ms: u64) -> CreateTokenRequest {
    CreateTokenRequest {
        name: name.to_owned(),
        role: "operator".to_owned(),
        valid_ms,
        ..Default::default()
    }
}

fn limited(name: &str) -> CreateTokenRequest {
    CreateTokenRequest { write: vec!["shop-".to_owned()], ..operator(name, HOUR_MS) }
}

fn random_request(rng: &mut ChaCha8Rng) -> CreateTokenRequest {
    let request = operator(NAMES.choose(rng).unwrap(), rng.random_range(1..100) * HOUR_MS);
    let mut perhaps = |values: &[&str]| -> Vec<String> {
        values
            .get(rng.random_range(0..2 * values.len()))
            .map(ToString::to_string)
            .into_iter()
            .collect()
    };
    CreateTokenRequest {
        write: perhaps(&["shop-", "shop-eu-"]),
        hosts: perhaps(&["*", "*.shop.test", "eu.shop.test"]),
        pools: perhaps(&["shop/*", "shop/eu"]),
        ..request
    }
}

/// The probes that a token may write, and `operate` if it may change the whole fleet.
fn permissions(grant: &Grant) -> BTreeSet<String> {
    let caller = Caller::Known(grant.identity.clone());
    let probes = rules_from_yaml_or_json(PROBES).unwrap();
    let allowed = probes.iter().filter(|rule| {
        let existing = [(probes[0].id.clone(), probes[0].data.clone())].into_iter();
        let change = [(rule.id.clone(), Some(rule.data.clone()))];
        caller.may_write(rule.id.as_str())
            && refuse_changes(&grant.identity, &change, existing).is_none()
    });
    let operates = caller.has(Right::Operate).then(|| "operate".to_owned());
    allowed.map(|rule| rule.id.to_string()).chain(operates).collect()
}

impl Model {
    async fn step(&mut self, cluster: Cluster, rng: &mut ChaCha8Rng) -> Cluster {
        match rng.random_range(0..50) {
            0 => {
                let back_up = |store: &Path| {
                    self.backup = (std::fs::read(store).unwrap(), self.revoked.clone())
                };
                return cluster.restart(back_up).await;
            }
            1 | 2 => {
                let (bytes, revoked) = self.backup.clone();
                self.revoked = revoked;
                return cluster.restart(|store| std::fs::write(store, bytes).unwrap()).await;
            }
            3 => {
                self.revoked.clear();
                return cluster.restart(|store| std::fs::remove_file(store).unwrap()).await;
            }
            4..10 => {
                cluster.merge(self.at_nodes.0.clone()).await;
                self.revoked.extend(&self.at_nodes.1);
                self.at_nodes = (cluster.ledger(), self.revoked.clone());
            }
            10..13 => {
                let name = *NAMES.choose(rng).unwrap();
                if revoke(&cluster, name).await {
                    let all = 0..self.tokens.len();
                    self.revoked
                        .extend(all.filter(|it| self.tokens[*it].grant.identity.name == name));
                    self.ever_revoked.insert(name.to_owned());
                }
            }
            _ => self.issue(&cluster, rng).await,
        }
        cluster
    }

    /// The owner or the holder of any token, also a revoked one, asks for a token.
    async fn issue(&mut self, cluster: &Cluster, rng: &mut ChaCha8Rng) {
        let issuer = if rng.random_bool(0.15) { None } else { self.tokens.choose(rng) };
        let by = issuer.map_or(&cluster.operator, |token| &token.text);
        let Ok(text) = issue(cluster, by, random_request(rng)).await else { return };
        assert_eq!(cluster.orchestrator.fenced(), None, "a token was made during a recovery");
        let grant = Grant::parse(&text).unwrap();
        let mut lineage = vec![self.tokens.len()];
        if let Some(issuer) = issuer.filter(|token| token.grant.identity.is_limited()) {
            let both = (&grant.identity, &issuer.grant.identity);
            assert!(permissions(&grant).is_subset(&permissions(&issuer.grant)), "{both:?}");
            assert!(grant.expires <= issuer.grant.expires, "{both:?}");
            lineage.extend(&issuer.lineage);
        }
        self.tokens.push(Token { text, grant, lineage });
    }

    /// Checks which tokens are admitted. Returns how many are refused only because of an issuer.
    fn check(&self, cluster: &Cluster) -> usize {
        let verifier = &cluster.orchestrator.shared().cluster.token;
        let mut ended_with_issuer = 0;
        for Token { text, grant, lineage } in &self.tokens {
            let bearer = format!("Bearer {text}");
            let is_admitted = verifier.caller(Some(bearer.as_bytes()), None, false).is_ok();
            let mut names = lineage.iter().map(|index| &self.tokens[*index].grant.identity.name);
            if lineage.iter().any(|index| self.revoked.contains(index)) {
                assert!(!is_admitted, "{:?} is revoked", grant.identity);
                ended_with_issuer += usize::from(!self.ever_revoked.contains(&grant.identity.name));
            } else if names.all(|name| !self.ever_revoked.contains(name)) {
                assert!(is_admitted, "{:?} was never revoked", grant.identity);
            }
        }
        ended_with_issuer
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn delegated_tokens_never_exceed_or_outlive_limited_issuer() {
    let mut ended_with_issuer = 0;
    for seed in seeds(4, 60) {
        println!("TEST_SEED={seed} replays this sequence");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut empty = Vec::new();
        let mut cluster =
            Cluster::start().await.restart(|store| empty = std::fs::read(store).unwrap()).await;
        let mut model = Model {
            tokens: Vec::new(),
            at_nodes: (cluster.ledger(), BTreeSet::new()),
            backup: (empty, BTreeSet::new()),
            revoked: BTreeSet::new(),
            ever_revoked: BTreeSet::new(),
        };
        for step in 1..=100 {
            let revoked = model.revoked.clone();
            cluster = model.step(cluster, rng).await;
            // Verifying every token after every step takes too long in a debug build.
            if model.revoked != revoked || step % 20 == 0 {
                ended_with_issuer += model.check(&cluster);
            }
        }
        cluster.orchestrator.shutdown().await;
    }
    assert!(ended_with_issuer > 0);
}

#[tokio::test]
async fn token_list_paginates_and_omits_expired_tokens() {
    let cluster = Cluster::start().await;
    for valid_ms in [1].into_iter().chain([HOUR_MS; 80]) {
        issue(&cluster, &cluster.operator, operator("ci", valid_ms)).await.unwrap();
    }
    assert_eq!(token_records(&cluster.ledger(), "").count(), 80);
    assert_eq!(cluster.ledger().live_count(), 0, "they are no rules");
    let mut client = IdentityServiceClient::new(cluster.channel(None).await);
    let mut page = async |page_token| {
        let request = with_token(&cluster.operator, ListTokensRequest { page_token });
        client.list_tokens(request).await.unwrap().into_inner()
    };
    let first = page(String::new()).await;
    let last = page(first.next_page_token).await;
    let serials: Vec<_> = first.tokens.iter().chain(&last.tokens).map(|it| &it.serial).collect();
    assert!(serials.is_sorted_by(|one, next| one < next) && last.next_page_token.is_empty());
    assert_eq!(serials.len(), 80);
}

#[tokio::test]
async fn delegation_chain_is_bounded_and_revoked_with_its_root() {
    let cluster = Cluster::start().await;
    let mut token = cluster.operator.clone();
    for name in "a a a b c d e f g h i".split(' ') {
        token = issue(&cluster, &token, limited(name)).await.unwrap();
    }
    assert_eq!(
        issue(&cluster, &token, limited("j")).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    assert!(revoke(&cluster, "a").await);
    let key = Grant::parse(&token).unwrap().writer().unwrap().certificate.key;
    assert!(cluster.ledger().record(&revocation_of_writer(&key).unwrap()).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_token_issued_by_revoked_operator_after_restore() {
    let cluster = Cluster::start().await;
    let anna = issue(&cluster, &cluster.operator, operator("anna", HOUR_MS)).await.unwrap();
    issue(&cluster, &anna, operator("bert", HOUR_MS)).await.unwrap();
    let mut backup = Vec::new();
    let cluster = cluster.restart(|store| backup = std::fs::read(store).unwrap()).await;
    assert!(revoke(&cluster, "anna").await);
    let at_nodes = cluster.ledger();
    let cluster = cluster.restart(|store| std::fs::write(store, backup).unwrap()).await;
    issue(&cluster, &anna, operator("cleo", HOUR_MS)).await.unwrap();
    cluster.merge(at_nodes).await;
    let found = || tokens_of_revoked_issuers(cluster.orchestrator.shared());
    let [finding] = &found()[..] else { panic!("{:?}", found()) };
    assert!(finding.text().contains("for cleo"), "{finding:?}");
    assert!(revoke(&cluster, "cleo").await && found().is_empty());
}

#[tokio::test]
async fn limited_operator_cannot_take_token_name_in_use() {
    let cluster = Cluster::start().await;
    let make = async |by: &str, name: &str| issue(&cluster, by, limited(name)).await;
    let shop = make(&cluster.operator, "shop").await.unwrap();
    let bank = make(&cluster.operator, "bank").await.unwrap();
    let intern = make(&shop, "intern").await.unwrap();
    make(&bank, "ci").await.unwrap();
    let for_node = |name| CreateTokenRequest { role: "node".to_owned(), ..operator(name, HOUR_MS) };
    issue(&cluster, &cluster.operator, for_node("invited")).await.unwrap();
    let join_token = issue(&cluster, &cluster.operator, for_node("fra1")).await.unwrap();
    cluster.join(&join_token).await.unwrap();
    let group =
        CreateGroupTokenRequest { group: "edge".into(), valid_ms: HOUR_MS, ..Default::default() };
    let of_group = cluster.join(&cluster.token(group).await.unwrap()).await.unwrap();
    let of_group = cluster.identity(&of_group).name;

    let records = token_records(&cluster.ledger(), "").count();
    for name in ["ci", "bank", "fra1", "invited", &of_group] {
        assert_eq!(make(&shop, name).await.unwrap_err().code(), Code::AlreadyExists, "{name}");
    }
    assert_eq!(make(&intern, "shop").await.unwrap_err().code(), Code::AlreadyExists);
    assert_eq!(token_records(&cluster.ledger(), "").count(), records);
}

#[tokio::test]
async fn limited_operator_can_renew_tokens_and_reuse_freed_names() {
    let cluster = Cluster::start().await;
    let make = async |by: &str, name: &str| issue(&cluster, by, limited(name)).await.unwrap();
    let shop = make(&cluster.operator, "shop").await;
    let bank = make(&cluster.operator, "bank").await;
    let ci = make(&shop, "ci").await;
    make(&ci, "ci").await;
    // An operator without limits may use any name, which does not stop the renewals.
    make(&cluster.operator, "ci").await;
    for renewed in [make(&shop, "shop").await, make(&cluster.operator, "shop").await] {
        make(&renewed, "ci").await;
    }

    assert!(revoke(&cluster, "ci").await);
    make(&bank, "ci").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_concurrent_request_for_token_name_succeeds() {
    let cluster = Cluster::start().await;
    let shop = issue(&cluster, &cluster.operator, limited("shop")).await.unwrap();
    let bank = issue(&cluster, &cluster.operator, limited("bank")).await.unwrap();
    for name in NAMES {
        let ask = |team| issue(&cluster, team, limited(name));
        let (of_shop, of_bank) = tokio::join!(ask(&shop), ask(&bank));
        assert_ne!(of_shop.is_ok(), of_bank.is_ok(), "{of_shop:?} {of_bank:?}");
        let ledger = cluster.ledger();
        assert_eq!(token_records(&ledger, "").filter(|it| it.identity.name == name).count(), 1);
    }
}
