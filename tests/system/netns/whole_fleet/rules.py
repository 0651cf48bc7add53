"""The rules of `whole_fleet/run.py` and `upgrade.py`.

One host has three sections with the same pages. `/` has a target in every region, `/media` has one in `fra`, and
`/stock` has one behind the relays of `sin`. That one is also the auth service.
"""

from netns.arrival.world import NAME, TARGETS
from netns.whole_fleet.target import SECTIONS

# The rate is in requests per second.
RATE, BURST = 0.5, 3
REGIONS = {"shop": ["fra", "iad", "sin"], "stock": ["sin"], "media": ["fra"]}


def target(region, port=8080):
    via = {"via": "region"} if region == "sin" else {}
    return {"url": f"http://{TARGETS[region]}:{port}", "region": region, **via}


def pool(region, service, port=8080):
    data = {"pool": {"name": f"prod/{service}"}, "targets": [target(region, port)]}
    return {"id": f"{region}-{service}", "data": data}


def pools():
    """Each region adds its targets. `prod/stock-next` is the second port of the private target."""
    current = [pool(region, service) for service, regions in REGIONS.items() for region in regions]
    return [*current, pool("sin", "stock-next", 8081)]


def route(service, targets, release):
    paths = {} if service == "shop" else {"any": [{"path": {"prefix": f"/{service}"}}]}
    data = {
        "match": {"hosts": [NAME], **paths},
        "filters": [{"responseHeaders": {"set": [{"name": "x-release", "value": release}]}}],
        "targets": targets,
        "health": {"active": {"path": "/healthz", "interval": "2s", "timeout": "2s"}},
    }
    return {"id": service, "data": data}


def auth_service(targets):
    return {"id": "login", "data": {"match": {"hosts": ["login.invalid"]}, "targets": targets}}


def routes(release="1", stock="stock"):
    names = {"shop": "shop", "stock": stock, "media": "media"}
    rules = [route(service, [{"pool": f"prod/{name}"}], release) for service, name in names.items()]
    return [*rules, auth_service([{"pool": "prod/stock"}])]


def in_all_sections(*pages):
    return [{"path": {"prefix": f"{section}/{page}"}} for section in SECTIONS for page in pages]


def site(users):
    limit = {"rate": f"{RATE * 60:.0f}/min", "burst": BURST, "scope": "fleet", "key": {"header": "x-api-key"}}
    forward = {"rule": "login", "path": "/session", "copyHeaders": ["remote-user"]}
    filters = [
        {"rateLimit": limit, "when": in_all_sections("limited")},
        {"basicAuth": {"users": users, "userHeader": "remote-user"}, "when": in_all_sections("account", "members")},
        {"forwardAuth": forward, "when": in_all_sections("orders")},
        {"compression": {}},
        {"cache": {}},
    ]
    return {"id": "shop-site", "data": {"site": {}, "match": {"hosts": [NAME]}, "filters": filters}}


def ready():
    match = {"any": [{"path": {"exact": "/.well-known/ready"}}]}
    return {"id": "ready", "data": {"match": match, "ready": {"rules": ["shop"]}}}
