#!/usr/bin/env python3
"""Compares generated configurations in real Traefik with their import in a node.

    tests/system/traefik_differential.py BINARY [COUNT] [SEED]

Both proxies get the same requests. No request that Traefik refuses, redirects or does not route may
reach a target of the node. Every other request must reach the same target with the same path,
unless the import has printed a note for its router.

The configurations have the seeds SEED, SEED + 1 and so on, so a COUNT of 1 replays one of them.
Needs traefik and openssl. Everything listens on loopback.
"""

import collections
import contextlib
import json
import pathlib
import random
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass, replace

from traefik_configurations import (
    Configuration,
    Request,
    generate_configuration,
    generate_request,
)
from traefik_proxies import (
    ENVIRONMENT,
    NODE_ADDRESS,
    TIMEOUT,
    TRAEFIK_ADDRESS,
    Backends,
    Client,
    Outcome,
    running_node,
    running_traefik,
    write_certificate,
)

DEFAULT_COUNT = 200
REQUESTS_PER_CONFIGURATION = 120
# Further failing configurations are listed in one line each.
MAX_FULL_REPORTS = 3

SERVED = "served equally"
REFUSED = "refused by both"
REDIRECTED = "redirected by Traefik and not served"
UNROUTED = "not routed by Traefik and not served"
OTHER_SPELLING = "refused as another spelling of a protected path"
NOTED = "different with a note"
PUBLISHED = "PUBLISHED"
DIFFERENT = "DIFFERENT WITHOUT A NOTE"

# An import that closed every route, or had a note for each, would pass without these bounds. They
# apply to the sum of enough configurations, since a single one may well serve nothing.
MIN_COUNT_FOR_SHARES = 30
MIN_SHARE_OF_REQUESTS = {SERVED: 0.05, REFUSED: 0.03}
MIN_SHARE_WITHOUT_NOTE = 0.6


@dataclass(frozen=True)
class Comparison:
    request: Request
    # From the public entry point for the request's scheme, and from the other public one.
    traefik: Outcome
    other_entry_point: Outcome | None
    node: Outcome
    rule: str | None
    # The rule that refuses the same path with a slash at its end, if the node has refused both.
    rule_with_slash: str | None


@dataclass(frozen=True)
class Import:
    rules: str
    messages: str

    def notes(self, router):
        """The notes that excuse a difference. Advice begins with `set up:` and is not among them."""
        pattern = rf"^not taken over: router {router}(?:@file)? of \S+: (.*)"
        return re.findall(pattern, self.messages, re.MULTILINE)


def import_files(binary, folder, configuration):
    result = subprocess.run(
        [binary, "import", *configuration.import_flags, "traefik.yaml", "dynamic.yaml"],
        cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    # All routers may be on private entry points. The comparison shows whether that is true.
    if "nothing that can be translated" in result.stderr:
        return Import("[]", result.stderr)
    if result.returncode != 0:
        raise RuntimeError(f"the import has failed:\n{result.stderr}")
    return Import(result.stdout, result.stderr)


def ask_traefik(client, ports, configuration, request, number):
    """Returns the outcomes at the usual entry point and, if that has no route, at the other one.

    Every entry point of Traefik accepts both schemes, whereas a node has a port for each. So a node
    may, but need not, serve what Traefik serves only over HTTP on port 443 or over TLS on port 80.
    """
    usual = client.send(ports[configuration.public[request.scheme]], request, number)
    if usual.status != 404:
        return usual, None
    other_scheme = "https" if request.scheme == "http" else "http"
    return usual, client.send(ports[configuration.public[other_scheme]], request, number)


def compare(binary, folder, certificate, backends, configuration, requests):
    """Returns the import, and a comparison for each request."""
    (folder / "traefik.yaml").write_text(json.dumps(configuration.static))
    (folder / "dynamic.yaml").write_text(json.dumps(configuration.dynamic))
    with (
        running_traefik(folder, configuration) as ports,
        contextlib.closing(Client(TRAEFIK_ADDRESS, backends)) as client,
    ):
        imported = import_files(binary, folder, configuration)
        expected = [
            ask_traefik(client, ports, configuration, request, number)
            for number, request in enumerate(requests)
        ]
    (folder / "rules.yaml").write_text(imported.rules)
    with (
        running_node(folder, binary, certificate) as ports,
        contextlib.closing(Client(NODE_ADDRESS, backends)) as client,
    ):
        actual = [
            client.send(ports[request.scheme], request, number)
            for number, request in enumerate(requests)
        ]
        # Their numbers follow those of the requests.
        refused_with_slash = set()
        for number, (request, outcome) in enumerate(zip(requests, actual), len(requests)):
            if outcome.status in (401, 403):
                path, mark, query = request.path.partition("?")
                with_slash = replace(request, path=f"{path}/{mark}{query}")
                if client.send(ports[request.scheme], with_slash, number).status == outcome.status:
                    refused_with_slash.add(number)
    entries = map(json.loads, (folder / "access.log").read_text().splitlines())
    rules = {entry["user_agent"]: entry.get("rule") for entry in entries}
    with_slash = {number - len(requests): rules.get(f"request-{number}") for number in refused_with_slash}
    return imported, [
        Comparison(request, *expected[number], actual[number], rules.get(f"request-{number}"), with_slash.get(number))
        for number, request in enumerate(requests)
    ]


def judge(comparison: Comparison, configuration: Configuration, imported: Import):
    traefik, node = comparison.traefik, comparison.node
    if traefik.reached:
        if node == traefik:
            return SERVED
        # A node applies the protection of /admin to /Admin and /admin/, which many applications treat alike.
        path = comparison.request.path.partition("?")[0]
        if path != (path.lower().rstrip("/") or "/") and node.status in (401, 403):
            return OTHER_SPELLING
        # It also applies the protection of /admin/ to /admin.
        if comparison.rule_with_slash not in (None, comparison.rule):
            return OTHER_SPELLING
        router, _path = traefik.reached[0]
        is_noted = imported.notes(router) or is_closed_by_other_router(comparison, configuration, imported)
        return NOTED if is_noted else DIFFERENT
    if node.reached:
        other = comparison.other_entry_point
        if not other or not other.reached:
            return PUBLISHED
        if node == other:
            return SERVED
        router, _path = other.reached[0]
        return NOTED if imported.notes(router) else DIFFERENT
    if traefik.status == 404:
        return UNROUTED
    return REDIRECTED if traefik.status in range(300, 400) else REFUSED


def is_closed_by_other_router(comparison, configuration, imported):
    """Whether the node has refused the request by a closed rule that may take it from its router.

    A closed rule takes only the requests of its own router, with two exceptions: Traefik ignores a
    router with a missing middleware, and a condition that cannot be translated is left out.
    """
    if comparison.node.reached or not comparison.rule:
        return False
    router = comparison.rule.split("-")[0]
    notes = imported.notes(router)
    if router in configuration.disabled_routers():
        return bool(notes)
    return any(note.startswith("rule") for note in notes)


def print_report(configuration, imported, comparison):
    print("--- traefik.yaml", json.dumps(configuration.static), "--- dynamic.yaml", sep="\n")
    for kind in ["routers", "middlewares"]:
        for name, settings in configuration.dynamic["http"][kind].items():
            print(f"{kind}.{name}: {json.dumps(settings)}")
    print("tls.options:", json.dumps(configuration.dynamic["tls"]["options"]))
    print("--- import", *configuration.import_flags)
    print(imported.messages + imported.rules)
    print("--- request", comparison.request, sep="\n")
    print(f"Traefik: {comparison.traefik}; other entry point: {comparison.other_entry_point}")
    print(f"node:    {comparison.node}; rule: {comparison.rule}\n")


def vacuity_problems(totals):
    problems = [
        f"fewer than {share:.0%} of the requests were {verdict}"
        for verdict, share in MIN_SHARE_OF_REQUESTS.items()
        if totals[verdict] < share * totals.total()
    ]
    if totals[SERVED] < MIN_SHARE_WITHOUT_NOTE * (totals[SERVED] + totals[NOTED]):
        problems.append(f"notes excuse over {1 - MIN_SHARE_WITHOUT_NOTE:.0%} of what Traefik serves")
    return problems


def run(binary, root, seeds):
    """Returns the number of requests with each verdict, and the seeds that have failed."""
    certificate = str(root / "certificate.pem")
    write_certificate(certificate)
    backends = Backends()
    totals = collections.Counter()
    failed = []
    for seed in seeds:
        rng = random.Random(seed)
        configuration = generate_configuration(rng, backends.targets, backends.auth_service, certificate)
        requests = [generate_request(rng, configuration) for _ in range(REQUESTS_PER_CONFIGURATION)]
        folder = root / str(seed)
        folder.mkdir()
        try:
            imported, comparisons = compare(binary, folder, certificate, backends, configuration, requests)
        except (RuntimeError, OSError) as error:
            failed.append(seed)
            print(f"seed {seed}: {error}")
            continue
        by_verdict = collections.defaultdict(list)
        for comparison in comparisons:
            by_verdict[judge(comparison, configuration, imported)].append(comparison)
        totals.update({verdict: len(found) for verdict, found in by_verdict.items()})
        published, different = by_verdict[PUBLISHED], by_verdict[DIFFERENT]
        if published or different:
            failed.append(seed)
            print(f"seed {seed}: {len(published)} published, {len(different)} different without a note")
            if len(failed) <= MAX_FULL_REPORTS:
                print_report(configuration, imported, (published + different)[0])
    return totals, failed


def main(binary, count=DEFAULT_COUNT, seed=None):
    count = int(count)
    seed = random.randrange(10**9) if seed is None else int(seed)
    print(f"{count} configurations from seed {seed}", flush=True)
    with tempfile.TemporaryDirectory() as root:
        totals, failed = run(pathlib.Path(binary).resolve(), pathlib.Path(root), range(seed, seed + count))
    for verdict in [SERVED, REFUSED, REDIRECTED, UNROUTED, OTHER_SPELLING, NOTED, PUBLISHED, DIFFERENT]:
        print(f"{totals[verdict]:7} {verdict}")
    problems = vacuity_problems(totals) if count >= MIN_COUNT_FOR_SHARES else []
    if failed:
        replay = f"{sys.argv[0]} {binary} 1 {failed[0]}"
        problems.append(f"{len(failed)} of {count} configurations have failed; replay one with: {replay}")
    if problems:
        sys.exit("\n".join(problems))
    print("traefik: the import has published nothing, and has changed nothing without a note")


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
