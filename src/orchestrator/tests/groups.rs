//! Claims about joining and renewing with the token of a group, at the gRPC port of an orchestrator.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::task::JoinSet;
use tonic::Code;
use tradewind_proto::v1::CreateGroupTokenRequest;

use super::cluster::Cluster;

fn group(name: &str) -> CreateGroupTokenRequest {
    let (group, region) = (name.to_owned(), "fra".to_owned());
    CreateGroupTokenRequest { group, region, valid_ms: 3_600_000, ..Default::default() }
}

#[tokio::test]
async fn concurrent_group_joins_get_unique_names_without_writes() {
    let cluster = Arc::new(Cluster::start().await);
    let token = cluster.token(group("edge")).await.unwrap();
    let before = cluster.revision().await;
    let mut joining = JoinSet::new();
    for _ in 0..200 {
        let (cluster, token) = (cluster.clone(), token.clone());
        joining.spawn(async move { cluster.identity(&cluster.join(&token).await.unwrap()).name });
    }
    let names: BTreeSet<String> = joining.join_all().await.into_iter().collect();
    assert_eq!(names.len(), 200);
    assert_eq!(cluster.revision().await, before);
}

#[tokio::test]
async fn certificate_renewal_requires_token_of_same_group_and_region() {
    let cluster = Cluster::start().await;
    let first = cluster.token(group("edge")).await.unwrap();
    let node = cluster.join(&first).await.unwrap();
    let elsewhere = CreateGroupTokenRequest { region: "iad".to_owned(), ..group("edge") };
    let outside =
        CreateGroupTokenRequest { from: vec!["192.0.2.0/24".to_owned()], ..group("edge") };
    for wrong in [group("other"), elsewhere, outside] {
        let token = cluster.token(wrong.clone()).await.unwrap();
        assert_eq!(cluster.renew(&node, &token).await, Err(Code::PermissionDenied), "{wrong:?}");
    }
    assert_eq!(cluster.renew(&node, "").await, Err(Code::PermissionDenied), "a copied disk");
    assert_eq!(cluster.renew(&node, &cluster.operator).await, Err(Code::PermissionDenied));

    let next = CreateGroupTokenRequest { write: vec!["shop-".to_owned()], ..group("edge") };
    let renewed = cluster.renew(&node, &cluster.token(next).await.unwrap()).await.unwrap();
    assert_eq!(renewed.name, cluster.identity(&node).name);
    assert!(renewed.may_write("shop-a"), "it has the rights of the newer token");
    assert!(!cluster.renew(&node, &first).await.unwrap().may_write("shop-a"), "both are valid");
}

#[tokio::test]
async fn revoking_group_invalidates_only_earlier_credentials() {
    let cluster = Cluster::start().await;
    let first = cluster.token(group("edge")).await.unwrap();
    let other = cluster.token(group("other")).await.unwrap();
    let node = cluster.join(&first).await.unwrap();
    let before = cluster.revision().await;

    cluster.revoke("edge", true).await;
    assert_eq!(cluster.join(&first).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(cluster.renew(&node, &first).await, Err(Code::PermissionDenied));
    let second = cluster.token(group("edge")).await.unwrap();
    assert!(cluster.renew(&node, &second).await.is_ok(), "its certificate is still valid");

    cluster.revoke("edge", false).await;
    assert_eq!(cluster.revision().await, before + 3, "two revocations and a token");
    assert!(cluster.join(&second).await.unwrap_err().message().contains("revoked"));
    let third = cluster.token(group("edge")).await.unwrap();
    assert_eq!(cluster.renew(&node, &third).await, Err(Code::Unauthenticated));
    let node = cluster.join(&third).await.unwrap();
    assert!(cluster.renew(&node, &third).await.is_ok() && cluster.join(&other).await.is_ok());

    cluster.revoke("edge", false).await;
    assert_eq!(cluster.renew(&node, &third).await, Err(Code::Unauthenticated), "a second time");
}

#[tokio::test]
async fn rejects_group_token_request_with_invalid_arguments() {
    let cluster = Cluster::start().await;
    let texts = |text: &str, count: usize| vec![text.to_owned(); count];
    let most = CreateGroupTokenRequest {
        from: texts("::1", 64),
        write: texts("a", 63),
        region: "a".repeat(256),
        ..group("a")
    };
    assert!(cluster.token(most).await.is_ok());
    for wrong in [
        group("Edge"),
        CreateGroupTokenRequest { region: "a".repeat(257), ..group("a") },
        CreateGroupTokenRequest { write: texts(&"a".repeat(257), 1), ..group("a") },
        CreateGroupTokenRequest { valid_ms: 0, ..group("a") },
        CreateGroupTokenRequest { from: texts("10.0.0.0/33", 1), ..group("a") },
        CreateGroupTokenRequest { from: texts("::1", 65), ..group("a") },
        CreateGroupTokenRequest { write: texts("", 1), ..group("a") },
        CreateGroupTokenRequest { write: texts("a", 64), ..group("a") },
        CreateGroupTokenRequest { write: texts(&"a".repeat(128), 63), ..group("a") },
    ] {
        let refused = cluster.token(wrong.clone()).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{wrong:?}");
    }
}

#[tokio::test]
async fn lost_store_allows_renewals_but_blocks_joins_until_recovered() {
    let cluster = Cluster::start().await;
    let token = cluster.token(group("edge")).await.unwrap();
    let node = cluster.join(&token).await.unwrap();
    let at_nodes = cluster.ledger();
    let cluster = cluster.restart(|store| std::fs::remove_file(store).unwrap()).await;

    assert_eq!(cluster.token(group("edge")).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(cluster.join(&token).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(cluster.renew(&node, &token).await, Ok(cluster.identity(&node)));

    cluster.merge(at_nodes).await;
    assert!(cluster.join(&token).await.is_ok() && cluster.token(group("edge")).await.is_ok());
}
