//! Recognises another proxy's configuration where rules are expected, and gives migration advice.
//!
//! Detection relies on keywords that each proxy needs and that no rule has. Nothing is translated
//! here; see docs/guides/migrating.md.

/// Another proxy whose configuration format can be recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherProxy {
    Nginx,
    Caddy,
    HaProxy,
    Traefik,
    Kubernetes,
}

impl OtherProxy {
    /// Detects which proxy a configuration text is written for.
    pub fn of(text: &str) -> Option<OtherProxy> {
        let lines = || text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        let has_directive = |words: &[&str]| {
            lines().any(|line| {
                let first = line.split([' ', '\t', '{']).next().unwrap_or_default();
                words.contains(&first)
            })
        };
        let has_line = |wanted: fn(&str) -> bool| lines().any(wanted);

        if has_line(|line| line.starts_with("apiVersion:") || line.starts_with("\"apiVersion\"")) {
            return Some(OtherProxy::Kubernetes);
        }

        let is_traefik = |line: &str| {
            line.contains("traefik.http.")
                || matches!(line, "routers:" | "entryPoints:" | "certificatesResolvers:")
                || line.starts_with("[http.routers")
        };
        if has_line(is_traefik) {
            return Some(OtherProxy::Traefik);
        }

        // HAProxy shares some keywords with nginx, but has no braces or semicolons.
        if has_directive(&["frontend", "backend", "listen"])
            && has_directive(&["bind", "server", "use_backend"])
        {
            let has_blocks = has_line(|line| line.ends_with('{') || line.ends_with(';'));
            if !has_blocks {
                return Some(OtherProxy::HaProxy);
            }
        }

        if has_line(|line| line.contains(';'))
            && has_directive(&["server", "location", "upstream", "proxy_pass", "server_name"])
        {
            return Some(OtherProxy::Nginx);
        }

        let is_caddy = has_directive(&[
            "reverse_proxy",
            "handle",
            "handle_path",
            "file_server",
            "php_fastcgi",
        ]);
        (is_caddy && has_line(|line| line.ends_with('{'))).then_some(OtherProxy::Caddy)
    }

    pub fn name(self) -> &'static str {
        match self {
            OtherProxy::Nginx => "nginx",
            OtherProxy::Caddy => "Caddy",
            OtherProxy::HaProxy => "HAProxy",
            OtherProxy::Traefik => "Traefik",
            OtherProxy::Kubernetes => "Kubernetes",
        }
    }

    /// Advice on translating this proxy's configuration by hand. Returns `None` if `tradewind
    /// import` can translate it.
    pub fn translation(self) -> Option<&'static str> {
        Some(match self {
            OtherProxy::Nginx => {
                "each `location` with a proxy_pass becomes a rule, with server_name as \
                 match.hosts and the upstream's servers as targets; settings shared by a whole \
                 `server` block become a site"
            }
            OtherProxy::Caddy => {
                "each reverse_proxy becomes a rule, with the site address as match.hosts and its \
                 matcher as match.any; settings shared by a whole site block become a site"
            }
            OtherProxy::HaProxy => {
                "each use_backend becomes a rule, with its acl as match and the backend's servers \
                 as targets; settings shared by a whole frontend become a site"
            }
            OtherProxy::Traefik | OtherProxy::Kubernetes => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_config_files_of_other_proxies() {
        for (text, proxy) in [
            (
                "# a shop\nserver {\n  listen 80;\n  server_name shop.example;\n  location / {\n    \
                 proxy_pass http://127.0.0.1:81;\n  }\n}\n",
                OtherProxy::Nginx,
            ),
            ("upstream app { server 10.0.0.1; }\n", OtherProxy::Nginx),
            ("shop.example {\n\treverse_proxy 10.0.0.1:80\n}\n", OtherProxy::Caddy),
            (
                "frontend web\n  bind :80\n  use_backend app if { path_beg /app }\nbackend app\n  \
                 server one 10.0.0.1:80 check\n",
                OtherProxy::HaProxy,
            ),
            (
                "http:\n  routers:\n    shop:\n      rule: Host(`shop.example`)\n",
                OtherProxy::Traefik,
            ),
            ("labels:\n  - traefik.http.routers.a.rule=Host(`a`)\n", OtherProxy::Traefik),
            ("apiVersion: networking.k8s.io/v1\nkind: Ingress\n", OtherProxy::Kubernetes),
        ] {
            assert_eq!(OtherProxy::of(text), Some(proxy), "{text}");
        }
    }

    #[test]
    fn rule_file_is_not_mistaken_for_foreign_config() {
        for rule in
            ["id: a\ndata:\n  targets:\n    - url: http://a\n", "", "{\"id\": \"a\"}", "just text"]
        {
            assert_eq!(OtherProxy::of(rule), None, "{rule}");
        }
    }
}
