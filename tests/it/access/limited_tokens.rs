//! A token with `--prefix` or `--host` changes nothing that other hosts depend on, and can still do its
//! own work. Which requests each role may send at all is in `rights`.

use serde_json::json;

use crate::access::identity::Cluster;
use crate::harness::{DEADLINE, eventually, free_ports, http_with};

/// A token, and the cluster that it is for.
pub struct TokenHolder<'c> {
    cluster: &'c Cluster,
    token: String,
    file: String,
}

impl TokenHolder<'_> {
    /// An operator with these limits.
    pub fn new<'c>(cluster: &'c Cluster, name: &str, limits: &[&str]) -> TokenHolder<'c> {
        let token = cluster.ok(&[&["token", name, "--role", "operator"], limits].concat());
        TokenHolder { cluster, file: cluster.file(name, &token), token }
    }

    pub fn may(&self, arguments: &[&str]) {
        self.cluster.ok(&[arguments, &["--token-file", &self.file]].concat());
    }

    pub fn may_not(&self, arguments: &[&str], cause: &str) {
        let output = self.cluster.run(&[arguments, &["--token-file", &self.file]].concat());
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(cause), "{arguments:?}: {said}");
    }
}

/// A file with a rule for a host.
fn rule(cluster: &Cluster, id: &str, host: &str, body: &str) -> String {
    let data = json!({ "match": { "hosts": [host] }, "respond": { "body": body } });
    let rule = json!({ "id": id, "data": data });
    cluster.file(&format!("{id}-{host}-{body}.json"), &rule.to_string())
}

/// A file with a rule that names its hosts by an expression.
fn mail_rule(cluster: &Cluster) -> String {
    let matching = json!({ "any": [{ "hostRegex": "mx[0-9][.]mail[.]example" }] });
    let rule = json!({ "id": "mail", "data": { "match": matching, "respond": {} } });
    cluster.file("mail.json", &rule.to_string())
}

#[test]
#[ignore = "slow"]
fn scoped_operator_cannot_manage_certificates_of_other_hosts() {
    // Nothing listens there, so the names stay without certificates.
    let directory = format!("https://{}/directory", free_ports(1)[0]);
    let acme = ["--acme", &directory, "--acme-unchecked", "--acme-dns-hook", "/bin/false"];
    let cluster = Cluster::start_with(&acme);
    cluster.ok(&["apply", "-f", &rule(&cluster, "bank", "bank.example", "a")]);
    cluster.ok(&["apply", "-f", &mail_rule(&cluster)]);
    let listed = || cluster.ok(&["certificate", "list", "-o", "json"]);
    let foreign = ["bank.example", "mx1.mail.example", "*.mail.example"];
    cluster.run(&[&["certificate", "add", "--timeout", "0s"], &foreign[..]].concat());

    for (name, limits) in [("a", ["--host", "*.shop.example"]), ("b", ["--prefix", "shop-"])] {
        let shop = TokenHolder::new(&cluster, name, &limits);
        let cause = "manage certificates";
        for name in foreign {
            shop.may_not(&["certificate", "remove", name], cause);
            shop.may_not(&["certificate", "renew", name, "--timeout", "0s"], cause);
            assert!(listed().contains(name), "{name}");
        }
        shop.may_not(&["certificate", "add", "eu.shop.example", "MX2.mail.example"], cause);
        assert!(!listed().contains("shop.example") && !listed().contains("mx2"));
        for own in ["eu.shop.example", "*.shop.example"] {
            cluster.run(&[
                "certificate",
                "add",
                own,
                "--timeout",
                "0s",
                "--token-file",
                &shop.file,
            ]);
            assert!(listed().contains(own), "{own}");
            shop.may(&["certificate", "remove", own]);
        }
    }
}

#[test]
#[ignore = "slow"]
fn scoped_token_cannot_modify_other_hosts_or_rules() {
    let mut cluster = Cluster::start();
    let bank = ["a", "b"].map(|body| rule(&cluster, "bank", "bank.example", body));
    let (_node, peer) = cluster.archive_one_of([&bank[0], &bank[1]]);
    cluster.ok(&["apply", "-f", &mail_rule(&cluster)]);
    // This rule has moved to the shop's host.
    for host in ["bank.example", "eu.shop.example"] {
        cluster.ok(&["apply", "-f", &rule(&cluster, "shop-old", host, "a"), "--wait"]);
    }
    let by_prefix = TokenHolder::new(&cluster, "a", &["--prefix", "shop-"]);
    let by_host = TokenHolder::new(&cluster, "b", &["--host", "*.shop.example"]);
    let node = format!("http://{peer}");

    let own = rule(&cluster, "shop-eu", "eu.shop.example", "a");
    let takes_mail = rule(&cluster, "shop-mail", "mx1.mail.example", "a");
    let replaces_bank = rule(&cluster, "bank", "eu.shop.example", "a");
    for place in [&[][..], &["--node", &node]] {
        by_prefix.may_not(&[&["apply", "-f", &takes_mail], place].concat(), "hosts of rule mail");
        by_host.may_not(&[&["apply", "-f", &replaces_bank], place].concat(), "port or host");
        by_host.may_not(&[&["rule", "delete", "bank"], place].concat(), "port or host");
        for shop in [&by_prefix, &by_host] {
            shop.may(&[&["apply", "-f", &own], place].concat());
            shop.may(&[&["rule", "delete", "shop-eu"], place].concat());
        }
    }

    let changed = rule(&cluster, "bank", "bank.example", "c");
    cluster.ok(&["apply", "-f", &changed, "--rollout"]);
    for shop in [&by_prefix, &by_host] {
        shop.may_not(&["rollout", "abort", "bank"], "rule bank");
        shop.may_not(&["rule", "restore", "bank"], "operator ");
        shop.may_not(&["rule", "discard", "bank"], "operator ");
        let bearer = format!("Bearer {}", shop.token);
        let roll_back = |to: u64| {
            let path = format!("/v1/rules/shop-old/rollback?to={to}");
            http_with(cluster.http, "POST", &path, &[("authorization", &bearer)], None).unwrap()
        };
        assert_eq!((roll_back(1).status, roll_back(2).status), (403, 200));

        let for_node = ["join-token", "--id", "fra2", "--write", "shop-"];
        for arguments in [&for_node[..], &["revoke", "fra1"], &["drain", "fra1"]] {
            shop.may_not(arguments, "affects all hosts");
        }
    }
    let for_pipeline = |name| ["token", name, "--role", "writer", "--prefix", "shop-"];
    by_prefix.may(&for_pipeline("ci"));
    by_host.may_not(&for_pipeline("ci"), "choose another name, such as b-ci");
    by_host.may(&for_pipeline("b-ci"));
    let bank = TokenHolder::new(&cluster, "c", &["--host", "bank.example"]);
    bank.may(&["rollout", "abort", "bank"]);
    bank.may(&["rule", "restore", "bank"]);
}

#[test]
fn token_name_local_is_reserved() {
    let cluster = Cluster::start();
    let anna = TokenHolder::new(&cluster, "anna", &[]);
    anna.may_not(&["token", "local"], "choose another name");
    anna.may(&["token", "local-ci"]);
    anna.may(&["revoke", "local"]);
    eventually(DEADLINE, "operator.token is replaced", || {
        cluster.run(&["status"]).status.success().then_some(())
    });
}
