"""Generates Traefik configurations, and requests for them, for traefik_differential.py.

Everything follows from the random generator that is passed in. Nothing here predicts a response:
Traefik itself is the reference. The lists of hosts and paths are short, so that routers overlap.
"""

from dataclasses import dataclass

MAX_ROUTERS = 7
ALLOWED_CLIENT, OTHER_CLIENT = "127.0.0.8", "127.0.0.9"
SESSION_COOKIE = "session=valid"
PASSWORD = "secret"
PASSWORD_HASH = "$apr1$k7Zq2mPx$cK0/xSoEJjE9sGyaZusti1"

HOSTS = ["shop.test", "shop.test", "shop.test", "blog.test", "one.apps.test"]
HOST_EXPRESSIONS = [r"^.+\.apps\.test$", r"^[a-z]+\.apps\.test$", r"^(shop|blog)\.test$"]
EXACT_PATHS = ["/", "/admin", "/api/v1/users", "/wp-login.php"]
PATH_PREFIXES = ["/", "/admin", "/admin/", "/api", "/api/v1", "/wp-login", "/a"]
PATH_EXPRESSIONS = [r"^/api/v[0-9]+/", r"\.php$", r"^/(admin|api)$", r"(?i)^/admin"]
REQUEST_HOSTS = [*HOSTS, "shop.test", "Shop.Test", "two.apps.test", "a.b.apps.test", "other.test"]
REQUEST_PATHS = [
    "/", "/about", "/admin", "/admin/", "/admin/users", "/administrator", "/Admin", "/api", "/api/",
    "/apix", "/api/v1", "/api/v1/users", "/api/v2/users", "/wp-login", "/wp-login.php", "/index.php",
]

# The middlewares that routers and entry points use. Names are repeated to make them more likely.
PROTECTIONS = ["anna", "anna", "bob", "office", "office", "sso", "sso", "secured"]
ROUTER_MIDDLEWARES = [*PROTECTIONS, "to-https", "to-https", "strip", "strip", "digest", "missing"]


@dataclass(frozen=True)
class Request:
    scheme: str
    client: str
    method: str
    host: str
    path: str
    user: str | None
    headers: tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class Configuration:
    static: dict
    dynamic: dict
    # The name of the public entry point for each scheme.
    public: dict[str, str]
    import_flags: list[str]

    def disabled_routers(self):
        """The routers that Traefik ignores, because one of their middlewares does not exist."""
        return {
            name for name, router in self.dynamic["http"]["routers"].items()
            if any(used.startswith("missing") for used in router.get("middlewares", []))
        }


def router_name(index):
    return f"r{index}"


def generate_configuration(rng, targets, auth_service, certificate):
    """`targets` has a URL for each router name; `certificate` is a PEM file with its key."""
    names = ("web", "websecure") if rng.random() < 0.8 else ("http", "https")
    private = rng.sample(["web-internal", "https-lan", "admin"], rng.choice([0, 0, 1, 1, 2]))
    needs_flag = names[0] != "web" or (private and rng.random() < 0.3)
    entry_points = generate_entry_points(rng, *names, private)
    routers = generate_routers(rng, list(entry_points))
    options = {"devices": client_authentication(certificate)}
    if rng.random() < 0.04:
        options["default"] = client_authentication(certificate)
    static = {
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
        "entryPoints": entry_points,
        "providers": {"file": {"filename": "dynamic.yaml"}},
    }
    dynamic = {
        "http": {
            "routers": routers,
            "services": {
                name: {"loadBalancer": {"servers": [{"url": targets[name]}]}} for name in routers
            },
            "middlewares": generate_middlewares(rng, auth_service),
        },
        "tls": {
            "options": options,
            "stores": {
                "default": {"defaultCertificate": {"certFile": certificate, "keyFile": certificate}},
            },
        },
    }
    flags = [f"--entry-point={name}" for name in names] if needs_flag else []
    return Configuration(static, dynamic, {"http": names[0], "https": names[1]}, flags)


def client_authentication(certificate):
    return {"clientAuth": {"caFiles": [certificate], "clientAuthType": "RequireAndVerifyClientCert"}}


def generate_entry_points(rng, plain, secure, private):
    http = {name: {} for name in [plain, secure, *private]}
    if rng.random() < 0.25:
        http[plain]["redirections"] = {"entryPoint": {"to": secure, "scheme": "https"}}
    for name in [secure, *private]:
        if rng.random() < 0.5:
            http[name]["tls"] = {"options": "devices@file"} if rng.random() < 0.1 else {}
    for settings in http.values():
        if rng.random() < 0.15:
            settings["middlewares"] = [rng.choice([*PROTECTIONS, "digest"]) + "@file"]

    entry_points = {}
    for (name, settings), port in zip(http.items(), [80, 443, 8081, 8082], strict=False):
        entry_points[name] = {"address": f":{port}"}
        if settings:
            entry_points[name]["http"] = settings
    if rng.random() < 0.25:
        for name in rng.sample(list(entry_points), rng.choice([1, 2])):
            entry_points[name]["asDefault"] = True
    return entry_points


def generate_middlewares(rng, auth_service):
    return {
        "anna": {"basicAuth": {"users": [f"anna:{PASSWORD_HASH}"]}},
        "bob": {"basicAuth": {"users": [f"bob:{PASSWORD_HASH}"]}},
        "office": {"ipAllowList": {"sourceRange": [f"{ALLOWED_CLIENT}/32"]}},
        "sso": {"forwardAuth": {"address": f"{auth_service}/verify"}},
        "digest": {"digestAuth": {"users": ["anna:traefik:" + "0" * 32]}},
        "to-https": {"redirectScheme": {"scheme": "https", "permanent": True}},
        "strip": {"stripPrefix": {"prefixes": rng.sample(["/api", "/admin"], rng.choice([1, 2]))}},
        "secured": {"chain": {"middlewares": rng.sample(["to-https", "office", "anna", "sso"], 2)}},
    }


def generate_routers(rng, entry_points):
    count = rng.randint(2, MAX_ROUTERS)
    routers = {}
    priorities = set()
    while len(routers) < count:
        router = generate_router(rng, entry_points)
        # Traefik does not define the order of routers with the same priority.
        priority = router.get("priority", len(router["rule"]))
        if priority not in priorities:
            priorities.add(priority)
            name = router_name(len(routers))
            routers[name] = {**router, "service": name}
    return routers


def generate_router(rng, entry_points):
    plain, secure = entry_points[:2]
    router = {"rule": generate_rule(rng)}
    chosen = rng.choice([
        [], [], [plain], [secure], [secure], [plain, secure],
        entry_points[-1:], rng.sample(entry_points, 2),
    ])
    if chosen:
        router["entryPoints"] = chosen
    tls_share = {(plain,): 0.05, (secure,): 0.8}.get(tuple(chosen), 0.4)
    if rng.random() < tls_share:
        router["tls"] = {"options": "devices"} if rng.random() < 0.07 else {}
    if rng.random() < 0.3:
        router["priority"] = rng.randint(1, 100)
    used = dict.fromkeys(rng.choices(ROUTER_MIDDLEWARES, k=rng.choice([0, 0, 1, 1, 1, 2])))
    if used:
        router["middlewares"] = [name + rng.choice(["", "", "@file"]) for name in used]
    return router


def generate_rule(rng):
    if rng.random() < 0.1:
        return f"({generate_conjunction(rng)}) || ({generate_conjunction(rng)})"
    return generate_conjunction(rng)


def generate_conjunction(rng):
    parts = [
        generate_term(rng, matcher, negated_share)
        for matcher, share, negated_share in [
            (host_matcher, 0.88, 0.02), (path_matcher, 0.55, 0.15), (other_matcher, 0.2, 0.25),
        ]
        if rng.random() < share
    ]
    return " && ".join(parts) or "PathPrefix(`/`)"


def generate_term(rng, matcher, negated_share):
    term = f"({matcher(rng)} || {matcher(rng)})" if rng.random() < 0.15 else matcher(rng)
    return f"!{term}" if rng.random() < negated_share else term


def host_matcher(rng):
    if rng.random() < 0.15:
        return f"HostRegexp(`{rng.choice(HOST_EXPRESSIONS)}`)"
    return f"Host(`{rng.choice(HOSTS)}`)"


def path_matcher(rng):
    name, values = rng.choices(
        [("PathPrefix", PATH_PREFIXES), ("Path", EXACT_PATHS), ("PathRegexp", PATH_EXPRESSIONS)],
        weights=[3, 1, 1],
    )[0]
    return f"{name}(`{rng.choice(values)}`)"


def other_matcher(rng):
    return rng.choice([
        "Method(`GET`)", "Method(`POST`)", "Header(`X-Role`, `staff`)", "Query(`debug`, `1`)",
        f"ClientIP(`{ALLOWED_CLIENT}`)",
    ])


def generate_request(rng, configuration):
    # Most requests are for a host that a router names, or too few would be routed.
    rules = " ".join(router["rule"] for router in configuration.dynamic["http"]["routers"].values())
    named_hosts = [host for host in HOSTS if host in rules]
    hosts = named_hosts if named_hosts and rng.random() < 0.6 else REQUEST_HOSTS
    headers = {
        "Cookie": rng.choice([None, SESSION_COOKIE]),
        "X-Role": rng.choice([None, None, "staff", "staff", "guest"]),
    }
    return Request(
        scheme=rng.choice(["http", "https"]),
        client=rng.choice([ALLOWED_CLIENT, OTHER_CLIENT]),
        method=rng.choice(["GET", "GET", "POST"]),
        host=rng.choice(hosts),
        path=rng.choice(REQUEST_PATHS) + rng.choice(["", "", "?debug=1", "?debug=0"]),
        user=rng.choice([None, None, "anna", "anna", "bob"]),
        headers=tuple((name, value) for name, value in headers.items() if value),
    )
