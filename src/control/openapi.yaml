openapi: 3.1.0
info:
  title: Tradewind
  version: "1"
  license: { name: Apache 2.0, identifier: Apache-2.0 }
  description: |
    The HTTP endpoints of nodes and orchestrators. An operation's tags show which of them serves it. Each server's
    `/openapi.json` lists only its own endpoints. To write rules, use the orchestrator's gRPC API or any node.

    Clients must ignore unknown fields, and expect new values in fields such as `kind` and `state`. Times are
    milliseconds since 1970, shares range from 0 to 1, and binary fields are base64.
servers:
  - { url: "http://127.0.0.1:7500", description: The peer port of a node }
  - { url: "http://127.0.0.1:7401", description: The HTTP port of an orchestrator }
tags:
  - { name: node, description: "Served on the peer port of every node, even while no orchestrator is running." }
  - { name: orchestrator, description: Served on the HTTP port of an orchestrator. }
# A fleet on loopback needs no token.
security: [{ token: [] }, {}]
paths:
  /v1/configuration:
    get:
      operationId: listConfiguration
      tags: [node]
      summary: Get a node's active rules
      description: |
        If `since` is set, returns a signed delta instead. Nodes request it with `Accept:
        application/x-protobuf`.
      parameters:
        - { name: rule, in: query, schema: { type: array, items: { type: string } },
            description: "Return only these rules (at most 256)." }
        - { name: since, in: query, schema: { type: string },
            description: "The position to start from, as EPOCH:REVISION. Use 0:0 for the whole ledger." }
        - { $ref: "#/components/parameters/IfNoneMatch" }
      responses:
        "200":
          description: The rules by id, or a delta.
          content:
            application/json: { schema: { anyOf: [{ $ref: "#/components/schemas/Configuration" }, { $ref: "#/components/schemas/Delta" }] } }
            application/x-protobuf: {}
        "304":
          description: The ETag in If-None-Match is still current.
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: writeConfiguration
      tags: [node]
      summary: Write several rules atomically
      description: |
        The node forwards the write to an orchestrator. If none is reachable, it writes overrides, which propagate
        between nodes. A 422 response lists all validation errors. After a 504, retry the request with the same
        Idempotency-Key.
      parameters:
        - { $ref: "#/components/parameters/DryRun" }
        - { $ref: "#/components/parameters/Scope" }
        - { $ref: "#/components/parameters/Ttl" }
        - { $ref: "#/components/parameters/IfMatch" }
        - { $ref: "#/components/parameters/IfNoneMatch" }
        - { $ref: "#/components/parameters/IdempotencyKey" }
        - { $ref: "#/components/parameters/Author" }
        - { $ref: "#/components/parameters/Message" }
        - { $ref: "#/components/parameters/Force" }
      requestBody:
        required: true
        content:
          application/json: { schema: { type: object, additionalProperties: { $ref: "#/components/schemas/WrittenRule" } } }
      responses:
        "200":
          description: The write is active on this node.
          content:
            application/json: { schema: { $ref: "#/components/schemas/WriteResult" } }
        "202":
          description: The write was accepted, but did not become active on this node within 5 s.
          content:
            application/json: { schema: { $ref: "#/components/schemas/WriteResult" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/configuration/{rule}:
    get:
      operationId: getRule
      tags: [node]
      summary: Get a rule
      description: |
        For a deleted rule, the 404 response includes its `version` and `retired: true`.
      parameters:
        - { $ref: "#/components/parameters/Rule" }
        - { $ref: "#/components/parameters/IfNoneMatch" }
      responses:
        "200":
          description: The rule.
          content:
            application/json: { schema: { $ref: "#/components/schemas/ActiveRule" } }
        "304":
          description: The ETag in If-None-Match is still current.
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: writeRule
      tags: [node]
      summary: Create or update a rule
      description: |
        Behaves like `POST /v1/configuration` with a single rule.
      parameters:
        - { $ref: "#/components/parameters/Rule" }
        - { $ref: "#/components/parameters/DryRun" }
        - { $ref: "#/components/parameters/Scope" }
        - { $ref: "#/components/parameters/Ttl" }
        - { $ref: "#/components/parameters/IfMatch" }
        - { $ref: "#/components/parameters/IfNoneMatch" }
        - { $ref: "#/components/parameters/IdempotencyKey" }
        - { $ref: "#/components/parameters/Author" }
        - { $ref: "#/components/parameters/Message" }
        - { $ref: "#/components/parameters/Force" }
      requestBody:
        required: true
        content:
          application/json: { schema: { $ref: "#/components/schemas/WrittenRule" } }
      responses:
        "200":
          description: The write is active on this node.
          content:
            application/json: { schema: { $ref: "#/components/schemas/WriteResult" } }
        "202":
          description: The write was accepted, but did not become active on this node within 5 s.
          content:
            application/json: { schema: { $ref: "#/components/schemas/WriteResult" } }
        default: { $ref: "#/components/responses/Problem" }
    delete:
      operationId: deleteRule
      tags: [node]
      summary: Delete a rule
      parameters:
        - { $ref: "#/components/parameters/Rule" }
        - { $ref: "#/components/parameters/DryRun" }
        - { $ref: "#/components/parameters/Scope" }
        - { $ref: "#/components/parameters/Ttl" }
        - { $ref: "#/components/parameters/IfMatch" }
        - { $ref: "#/components/parameters/IfNoneMatch" }
        - { $ref: "#/components/parameters/IdempotencyKey" }
        - { $ref: "#/components/parameters/Author" }
        - { $ref: "#/components/parameters/Message" }
        - { $ref: "#/components/parameters/Force" }
      responses:
        "200":
          description: The write is active on this node.
          content:
            application/json: { schema: { $ref: "#/components/schemas/WriteResult" } }
        "202":
          description: The write was accepted, but did not become active on this node within 5 s.
          content:
            application/json: { schema: { $ref: "#/components/schemas/WriteResult" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/configuration-update:
    post:
      operationId: sendDigest
      tags: [node]
      summary: Compare rule versions with a node
      description: |
        A node that receives a digest from a peer fetches any missing changes from the address in `from`. In a fleet with
        certificates, an operator gets only the comparison.
      requestBody:
        required: true
        content:
          application/json: { schema: { $ref: "#/components/schemas/Digest" } }
      responses:
        "200":
          description: The changes that each side is missing.
          content:
            application/json: { schema: { $ref: "#/components/schemas/DigestReply" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/latency-info:
    get:
      operationId: getLatencies
      tags: [node]
      summary: Get a node's latencies to its targets
      parameters:
        - { name: target, in: query, schema: { type: array, items: { type: string } },
            description: "Return only the targets with these URLs." }
        - { name: places, in: query, schema: { type: boolean }, description: "Include each rule's localities." }
      responses:
        "200":
          description: The latencies.
          content:
            application/json: { schema: { $ref: "#/components/schemas/LatencyInfo" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/neighbours:
    get:
      operationId: listNeighbours
      tags: [node]
      summary: List a node's neighbours
      parameters:
        - { name: short, in: query, schema: { type: boolean }, description: "Return only the address, node and region." }
      responses:
        "200":
          description: The neighbours.
          content:
            application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Neighbour" } } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/status:
    get:
      operationId: getStatus
      tags: [node]
      summary: Get a node's status
      responses:
        "200":
          description: The node's status.
          content:
            application/json: { schema: { $ref: "#/components/schemas/NodeStatus" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/events:
    get:
      operationId: watchNode
      tags: [node]
      summary: Stream changes to a node's status
      responses:
        "200":
          description: Server-sent events, each a JSON object whose `event` field gives the event type.
          content:
            text/event-stream: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/requests:
    get:
      operationId: watchRequests
      tags: [node]
      summary: Watch a node's requests
      description: |
        Requests that exceed `rate` are only counted, for example as `{"skipped": 7}`.
      parameters:
        - { name: rule, in: query, schema: { type: string } }
        - { name: host, in: query, schema: { type: string } }
        - { name: tenant, in: query, schema: { type: string } }
        - { name: client, in: query, schema: { type: string }, description: "A client IP address or CIDR range." }
        - { name: status, in: query, schema: { type: string }, description: "A status code or class, such as 404 or 5xx." }
        - { name: rate, in: query, schema: { type: integer, minimum: 0 },
            description: "The maximum number of lines per second (default 20, at most 1,000)." }
      responses:
        "200":
          description: Server-sent events, each a line of the access log.
          content:
            text/event-stream: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/drain:
    post:
      operationId: drain
      tags: [node]
      summary: Take this node out of service
      parameters:
        - { name: keep, in: query, schema: { type: boolean }, description: "Keep the node drained across restarts." }
      responses:
        "200":
          description: The node reports that it is not ready.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Draining" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/undrain:
    post:
      operationId: undrain
      tags: [node]
      summary: Put this node back in service
      responses:
        "200":
          description: The node is in service.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Draining" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/fleet:
    get:
      operationId: getFleet
      tags: [node, orchestrator]
      summary: Get the fleet document
      description: |
        The document contains everything that the dashboard shows. Its lists are truncated; use `list` to query
        all rules, nodes or targets.
      parameters:
        - { name: list, in: query, schema: { type: string, enum: [rules, nodes, targets] } }
        - { name: search, in: query, schema: { type: string },
            description: "Searches rules by id, action, host, path, target, pool or filter; nodes by name, [region], group, condition or version; and targets by URL, region, state or fault." }
        - { name: sort, in: query, schema: { type: string },
            description: "The sort key: name, requests, failed or p99. Rules also support refused, nodes and targets support region and state, and nodes support revision. Prefix with - for descending order." }
        - { name: name, in: query, schema: { type: string },
            description: "Return a single entry with extra detail: all filters for a rule, links and addresses for a node, or up to 200 rules for a target." }
        - { name: period, in: query, schema: { type: string, enum: [15m, 1h, 6h, 24h] },
            description: "Include this much history for the rule or node selected by `name`." }
        - { name: rule, in: query, schema: { type: string }, description: "Return only the targets of this rule." }
        - { name: region, in: query, schema: { type: string }, description: "Return only the targets in this region." }
        - { name: state, in: query, schema: { type: string, enum: [ok, draining, slow, ejected, unreachable] },
            description: "Return only the targets in this state." }
        - { name: limit, in: query, schema: { type: integer, minimum: 0, maximum: 50000 },
            description: "The maximum number of targets to list (default 200)." }
      responses:
        "200":
          description: The document, or the first entries of one list.
          content:
            application/json: { schema: { anyOf: [{ $ref: "#/components/schemas/Fleet" }, { $ref: "#/components/schemas/FleetList" }] } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/fleet/events:
    get:
      operationId: watchFleet
      tags: [node, orchestrator]
      summary: Watch the fleet document
      responses:
        "200":
          description: Server-sent events, one per second, each containing the document.
          content:
            text/event-stream: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/explain:
    get:
      operationId: explain
      tags: [node, orchestrator]
      summary: Explain what would happen to a request
      description: |
        - `verdict` contains the outcome as `text`, the `status` of the node's own response (0 for a closed
          connection), whether the request reaches target selection (`forwarded`), and the deciding rule or site (`from`).
        - `steps` lists the processing phases in order. The `result` of each is `passes`, `depends`, `refuses`, `responds`
          or `skipped`. `notes` lists what the explanation could not determine.
        - `rule` is `null` if no rule matches, and `rejected` lists the host's other rules. `sites`, `settings` and
          `protectedBy` list the sites, what they set, and further protection that applies.
        - If a rule matches, `action` is one of `targets`, `access`, `close`, `preflight`, `rateLimit`, `authentication`,
          `rewrite`, `cache`, `limits`, `redirect`, `respond`, `maintenance`, `ready`, `invalid` or `rejected`.
        - A node adds the rule's `targets` and localities (`places`) with their traffic shares, even if the
          request would not reach them. `reducedBy`, `leftOut` and `checkFailure` explain why a target gets
          fewer requests or none. An orchestrator adds where recent requests went (`regions`).
      parameters:
        - { name: url, in: query, schema: { type: string }, description: "The request URL. Required unless `port` is set." }
        - { name: method, in: query, schema: { type: string }, description: "The request method (default GET)." }
        - { name: header, in: query, schema: { type: array, items: { type: string } }, description: "A request header, as NAME:VALUE." }
        - { name: tenant, in: query, schema: { type: string } }
        - { name: client, in: query, schema: { type: string }, description: "The IP address of the client." }
        - { name: peer, in: query, schema: { type: string }, description: "The IP address that the connection comes from, if it differs from the client's." }
        - { name: port, in: query, schema: { type: string }, description: "The named port that receives the request, if not a default port. `url` is not required for TCP rules." }
      responses:
        "200":
          description: The explanation.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Explanation" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/purge:
    post:
      operationId: purge
      tags: [node, orchestrator]
      summary: Purge the cache on all nodes
      description: |
        The status is 200 even if the timeout expires, so check `progress.complete`.
      requestBody:
        required: true
        content:
          application/json: { schema: { $ref: "#/components/schemas/PurgeRequest" } }
      responses:
        "200":
          description: The purge was issued.
          content:
            application/json: { schema: { $ref: "#/components/schemas/PurgeResult" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/purges:
    get:
      operationId: listPurges
      tags: [node, orchestrator]
      summary: List the last 100 purges
      parameters:
        - { name: since, in: query, schema: { type: string },
            description: "Used by nodes to fetch the purge batches they are missing, as protobuf." }
      responses:
        "200":
          description: The purges, newest first.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Purges" } }
            application/x-protobuf: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/rules:
    get:
      operationId: listRules
      tags: [orchestrator]
      summary: List the fleet's rules
      parameters:
        - { name: prefix, in: query, schema: { type: string }, description: "Return only rules whose id starts with this prefix." }
        - { name: after, in: query, schema: { type: string }, description: "The `next` value from the previous page." }
        - { name: limit, in: query, schema: { type: integer, minimum: 0 }, description: "The page size (at most 1,000)." }
      responses:
        "200":
          description: One page of rules.
          content:
            application/json: { schema: { $ref: "#/components/schemas/StoredRules" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/nodes:
    get:
      operationId: listNodes
      tags: [orchestrator]
      summary: List the fleet's nodes
      responses:
        "200":
          description: The nodes.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Nodes" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/scrape-targets:
    get:
      operationId: listScrapeTargets
      tags: [orchestrator]
      summary: List the nodes for Prometheus's http_sd_configs
      responses:
        "200":
          description: One target group per node.
          content:
            application/json:
              schema:
                type: array
                items:
                  type: object
                  required: [targets, labels]
                  properties:
                    targets: { type: array, items: { type: string } }
                    labels: { type: object, additionalProperties: { type: string } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/propagation:
    get:
      operationId: getPropagation
      tags: [orchestrator]
      summary: Get the propagation status of a commit
      parameters:
        - { name: rule, in: query, schema: { type: string }, description: "Use the latest commit of this rule." }
        - { name: revision, in: query, schema: { type: integer, minimum: 0 },
            description: "The revision to check. Defaults to the latest." }
      responses:
        "200":
          description: The propagation status.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Propagation" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/history:
    get:
      operationId: getHistory
      tags: [orchestrator]
      summary: List the last 20 versions of a rule
      parameters:
        - { name: rule, in: query, required: true, schema: { type: string } }
      responses:
        "200":
          description: The versions, newest first.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Versions" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/changes:
    get:
      operationId: listChanges
      tags: [orchestrator]
      summary: List the fleet's commits
      description: |
        Each commit lists only the rules whose versions are still stored.
      parameters:
        - { name: since, in: query, schema: { type: integer, minimum: 0 }, description: "Return commits since this time, in milliseconds since 1970." }
        - { name: before, in: query, schema: { type: integer, minimum: 0 },
            description: "Return commits before this revision, such as the `next` value from the previous page." }
      responses:
        "200":
          description: Up to 200 commits, newest first.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Commits" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/ended-problems:
    get:
      operationId: listEndedProblems
      tags: [orchestrator]
      summary: List resolved errors and warnings
      responses:
        "200":
          description: Up to 200 problems, each shown at its worst, most recently resolved first.
          content:
            application/json: { schema: { $ref: "#/components/schemas/EndedProblems" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/silences:
    post:
      operationId: setSilence
      tags: [orchestrator]
      summary: Create, replace or remove a silence
      parameters:
        - { name: scope, in: query, required: true, schema: { type: string, enum: [problem, rule, node] } }
        - { name: name, in: query, required: true, schema: { type: string } }
        - { name: durationMs, in: query, required: true, schema: { type: integer, minimum: 0 },
            description: "The duration in milliseconds, up to 30 days. Use 0 to remove the silence." }
        - { name: reason, in: query, schema: { type: string }, description: "Required for a new silence." }
      responses:
        "200":
          description: The stored silence.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Silence" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/nodes/{node}/requests:
    get:
      operationId: watchRequestsOfNode
      tags: [orchestrator]
      summary: Watch a node's requests through the orchestrator
      description: |
        Accepts the same parameters as `/v1/requests`. The orchestrator must be able to reach the node's peer port.
      parameters:
        - { name: node, in: path, required: true, schema: { type: string } }
        - { name: rule, in: query, schema: { type: string } }
        - { name: host, in: query, schema: { type: string } }
        - { name: tenant, in: query, schema: { type: string } }
        - { name: client, in: query, schema: { type: string } }
        - { name: status, in: query, schema: { type: string } }
        - { name: rate, in: query, schema: { type: integer, minimum: 0 } }
      responses:
        "200":
          description: Server-sent events, each a line of the access log.
          content:
            text/event-stream: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/rules/{rule}/rollback:
    post:
      operationId: rollBackRule
      tags: [orchestrator]
      summary: Roll back a rule by writing an earlier version as a new one
      parameters:
        - { $ref: "#/components/parameters/Rule" }
        - { name: to, in: query, required: true, schema: { type: integer, minimum: 0 },
            description: "The version to restore. If `from` is set, 0 deletes the rule." }
        - { name: from, in: query, schema: { type: integer, minimum: 0 },
            description: "The write fails unless this version is the current one." }
        - { name: force, in: query, schema: { type: boolean }, description: "Equivalent to --force." }
      responses:
        "200":
          description: The write was committed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Committed" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/revisions/{revision}/rollback:
    post:
      operationId: rollBackCommit
      tags: [orchestrator]
      summary: Undo a commit, unless one of its rules has changed since
      parameters:
        - { name: revision, in: path, required: true, schema: { type: integer, minimum: 0 } }
      responses:
        "200":
          description: The write was committed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Committed" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/nodes/{node}/drain:
    post:
      operationId: drainNode
      tags: [orchestrator]
      summary: Take a node out of service
      description: |
        Waits up to 5 s for the node to confirm.
      parameters:
        - { name: node, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The node confirmed the change.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Draining" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/nodes/{node}/undrain:
    post:
      operationId: undrainNode
      tags: [orchestrator]
      summary: Put a node back in service
      description: |
        Waits up to 5 s for the node to confirm.
      parameters:
        - { name: node, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The node confirmed the change.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Draining" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/regions/{region}/drain:
    post:
      operationId: drainRegion
      tags: [orchestrator]
      summary: Take a region out of service
      parameters:
        - { name: region, in: path, required: true, schema: { type: string } }
        - { name: message, in: query, schema: { type: string }, description: "The reason for the change." }
      responses:
        "200":
          description: The write was committed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Committed" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/regions/{region}/undrain:
    post:
      operationId: undrainRegion
      tags: [orchestrator]
      summary: Put a region back in service
      parameters:
        - { name: region, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The write was committed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Committed" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/maintenance/{host}/on:
    post:
      operationId: beginMaintenance
      tags: [orchestrator]
      summary: Put a host into maintenance, so that its requests get a 503
      parameters:
        - { name: host, in: path, required: true, schema: { type: string } }
        - { name: message, in: query, schema: { type: string }, description: "The reason for the change." }
      responses:
        "200":
          description: The write was committed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Committed" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/maintenance/{host}/off:
    post:
      operationId: endMaintenance
      tags: [orchestrator]
      summary: Take a host out of maintenance
      parameters:
        - { name: host, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The write was committed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Committed" } }
        default: { $ref: "#/components/responses/Problem" }
  /livez:
    get:
      operationId: checkLiveness
      tags: [node, orchestrator]
      summary: Check that the process is alive
      security: []
      responses:
        "200":
          description: The process is alive.
          content:
            text/plain: {}
        default: { $ref: "#/components/responses/Problem" }
  /readyz:
    get:
      operationId: checkReadiness
      tags: [node, orchestrator]
      summary: Check that a node is ready for traffic, or that an orchestrator accepts writes
      security: []
      parameters:
        - { name: verbose, in: query, schema: { type: boolean },
            description: "On a node, also list the individual checks and warnings." }
      responses:
        "200":
          description: The server is ready.
          content:
            text/plain: {}
        "503":
          description: The server is not ready. The body explains why.
          content:
            text/plain: {}
        default: { $ref: "#/components/responses/Problem" }
  /healthz:
    get:
      operationId: checkHealth
      tags: [node, orchestrator]
      summary: Alias of /readyz
      security: []
      parameters:
        - { name: verbose, in: query, schema: { type: boolean },
            description: "On a node, also list the individual checks and warnings." }
      responses:
        "200":
          description: The server is ready.
          content:
            text/plain: {}
        "503":
          description: The server is not ready. The body explains why.
          content:
            text/plain: {}
        default: { $ref: "#/components/responses/Problem" }
  /metrics:
    get:
      operationId: getMetrics
      tags: [node, orchestrator]
      summary: Get Prometheus metrics
      responses:
        "200":
          description: The format depends on the Accept header.
          content:
            text/plain: {}
            application/openmetrics-text: {}
        default: { $ref: "#/components/responses/Problem" }
  /version:
    get:
      operationId: getVersion
      tags: [node, orchestrator]
      summary: Get the Tradewind version
      security: []
      responses:
        "200":
          description: The version.
          content:
            application/json: { schema: { $ref: "#/components/schemas/Version" } }
        default: { $ref: "#/components/responses/Problem" }
  /openapi.json:
    get:
      operationId: getDescription
      tags: [node, orchestrator]
      summary: Get this OpenAPI document
      security: []
      responses:
        "200":
          description: The document, limited to this server's endpoints.
          content:
            application/json: { schema: { type: object } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/relays:
    get:
      operationId: listRelays
      tags: [node]
      summary: List the relays that respond to a node's probes
      description: |
        An unspecified IP address, such as 0.0.0.0, means the address to which this request was sent.
      responses:
        "200":
          description: The relays.
          content:
            application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Relay" } } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/parents:
    get:
      operationId: listParents
      tags: [node]
      summary: List a node's parent caches
      responses:
        "200":
          description: The parents.
          content:
            application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Relay" } } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/traffic:
    get:
      operationId: getTraffic
      tags: [node]
      summary: Get a node's last traffic summary
      responses:
        "200":
          description: A `TrafficSummary`, whose sequence number is in the `x-tradewind-summary` header.
          content:
            application/x-protobuf: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/usage:
    get:
      operationId: getUsage
      tags: [node]
      summary: Get the bucket levels of fleet-wide rate limits (used by nodes)
      responses:
        "200":
          description: The `BucketLevels`.
          content:
            application/x-protobuf: {}
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: exchangeUsage
      tags: [node]
      summary: Exchange rate limit usage without an orchestrator (used by nodes)
      requestBody:
        required: true
        content:
          application/x-protobuf: {}
      responses:
        "200":
          description: The receiver's `UsageReports`.
          content:
            application/x-protobuf: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/sealing-keys:
    get:
      operationId: getSealingKeys
      tags: [node]
      summary: Get the sealing keys (used by nodes)
      responses:
        "200":
          description: The keys that decrypt the private keys in the ledger.
          content:
            application/json: { schema: { type: array, items: { type: string } } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/seed/status:
    get:
      operationId: getSeedStatus
      tags: [node]
      summary: Get a seed's status (used by joining nodes)
      description: |
        The seed endpoints accept a node group token.
      responses:
        "200":
          description: The seed's status. A joining node polls it and fetches whatever has changed.
          content:
            application/json: { schema: { $ref: "#/components/schemas/SeedStatus" } }
        default: { $ref: "#/components/responses/Problem" }
  /v1/seed/ledger:
    get:
      operationId: getSeedLedger
      tags: [node]
      summary: Get the ledger (used by joining nodes)
      parameters:
        - { name: since, in: query, required: true, schema: { type: string }, description: "The position to start from, as EPOCH:REVISION." }
      responses:
        "200":
          description: "`PullFrame` messages with key links, the last beacon and a delta."
          content:
            application/x-protobuf: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/seed/overrides:
    get:
      operationId: getSeedOverrides
      tags: [node]
      summary: Get the overrides (used by joining nodes)
      parameters:
        - { name: after, in: query, schema: { type: string }, description: "The last id of the previous page." }
      responses:
        "200":
          description: "`PullFrame` messages with up to 256 overrides, ordered by id."
          content:
            application/x-protobuf: {}
        default: { $ref: "#/components/responses/Problem" }
  /v1/seed/sealing-keys:
    get:
      operationId: getSeedSealingKeys
      tags: [node]
      summary: Get the sealing keys (used by joining nodes)
      responses:
        "200":
          description: The keys that decrypt the private keys in the ledger.
          content:
            application/json: { schema: { type: array, items: { type: string } } }
        default: { $ref: "#/components/responses/Problem" }
  /:
    get:
      operationId: getDashboard
      tags: [node, orchestrator]
      summary: Open the dashboard
      security: []
      responses:
        "200":
          description: The dashboard, or a form that asks for a token.
          content:
            text/html: {}
        "307":
          description: A redirect to HTTPS, because the dashboard requires TLS.
        default: { $ref: "#/components/responses/Problem" }
  /page/{file}:
    get:
      operationId: getFile
      tags: [node, orchestrator]
      summary: Get a dashboard asset
      security: []
      parameters:
        - { name: file, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The file.
          content:
            "*/*": {}
        "304":
          description: The ETag in If-None-Match is still current.
        default: { $ref: "#/components/responses/Problem" }
  /page/{folder}/{file}:
    get:
      operationId: getFileInFolder
      tags: [node, orchestrator]
      summary: Get a dashboard asset from a subfolder
      security: []
      parameters:
        - { name: folder, in: path, required: true, schema: { type: string } }
        - { name: file, in: path, required: true, schema: { type: string } }
      responses:
        "200":
          description: The file.
          content:
            "*/*": {}
        "304":
          description: The ETag in If-None-Match is still current.
        default: { $ref: "#/components/responses/Problem" }
  /login:
    get:
      operationId: leaveLogin
      tags: [node, orchestrator]
      summary: Return to the dashboard
      security: []
      responses:
        "303":
          description: A redirect to the dashboard.
        default: { $ref: "#/components/responses/Problem" }
    post:
      operationId: logIn
      tags: [node, orchestrator]
      summary: Log in to the dashboard
      description: |
        The cookie has the same permissions as the token, lasts up to 12 hours, and is valid only for the
        endpoints that the dashboard uses.
      security: []
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded: { schema: { type: object, properties: { token: { type: string } } } }
      responses:
        "303":
          description: A redirect that sets the cookie.
        "401":
          description: The login form, with an error message.
          content:
            text/html: {}
        default: { $ref: "#/components/responses/Problem" }
  /logout:
    post:
      operationId: logOut
      tags: [node, orchestrator]
      summary: Log out of the dashboard
      security: []
      responses:
        "303":
          description: A redirect that removes the cookie.
        default: { $ref: "#/components/responses/Problem" }
components:
  securitySchemes:
    token: { type: http, scheme: bearer }
  responses:
    Problem:
      description: A problem document (RFC 9457), whose `code` is stable.
      content:
        application/problem+json: { schema: { $ref: "#/components/schemas/Problem" } }
  parameters:
    Rule: { name: rule, in: path, required: true, schema: { type: string },
      description: "The id of the rule." }
    DryRun: { name: dry_run, in: query, schema: { type: boolean }, description: "Validate the write without applying it." }
    Scope: { name: scope, in: query, schema: { type: string, enum: [node] },
      description: "Write an overlay, which applies only to this node." }
    Ttl: { name: ttl, in: query, schema: { type: string },
      description: "The lifetime of an overlay, such as 10m; at most 720h." }
    IfMatch: { name: If-Match, in: header, schema: { type: string },
      description: "The ETag that the rule must have." }
    IfNoneMatch: { name: If-None-Match, in: header, schema: { type: string },
      description: "An ETag. In a write, * means that the rule must be new." }
    IdempotencyKey: { name: Idempotency-Key, in: header, schema: { type: string },
      description: "A retry with the same key returns the original result." }
    Author: { name: X-Tradewind-Author, in: header, schema: { type: string },
      description: "The author of the change. Ignored if the token identifies its holder." }
    Message: { name: X-Tradewind-Message, in: header, schema: { type: string }, description: "The reason for the change." }
    Force: { name: X-Tradewind-Force, in: header, schema: { type: string }, description: "Equivalent to --force." }
  schemas:
    Configuration:
      type: object
      additionalProperties: { $ref: "#/components/schemas/ActiveRule" }
    ActiveRule:
      description: A rule on a node. If it exists only as an overlay, `overlay` is its only field.
      type: object
      properties:
        version: { type: integer }
        origin: { type: string, description: "`ledger`, `override:NODE` or `file`." }
        data: { anyOf: [{ $ref: "#/components/schemas/RuleData" }, { type: "null" }],
          description: "Null if this release cannot read it." }
        rollout: { $ref: "#/components/schemas/Rollout" }
        overlay: { $ref: "#/components/schemas/Overlay" }
    Overlay:
      description: A temporary rule for this node only.
      type: object
      required: [ttl, data]
      properties:
        ttl: { type: string, description: "The remaining lifetime." }
        data: { anyOf: [{ $ref: "#/components/schemas/RuleData" }, { type: "null" }] }
    Rollout:
      description: The new version of a rule that is being rolled out.
      type: object
      required: [id, stage, author, message, stages, paused, beganMs, data]
      properties:
        id: { type: string }
        stage: { type: string }
        author: { type: string }
        message: { type: string }
        stages: { type: array, items: { type: string } }
        paused: { type: boolean }
        beganMs: { type: integer }
        data: { anyOf: [{ $ref: "#/components/schemas/RuleData" }, { type: "null" }] }
        usesNew: { type: boolean, description: "On a node, whether that node uses the new version." }
    WrittenRule:
      type: object
      required: [data]
      properties:
        version: { type: integer, description: "Defaults to the next version. Must be at most 1,024 above the current one." }
        data: { $ref: "#/components/schemas/RuleData" }
    WriteResult:
      description: A dry run returns only `dryRun` and `valid`.
      type: object
      properties:
        results: { type: object, additionalProperties: { $ref: "#/components/schemas/RuleResult" } }
        through: { type: string, description: "`orchestrator`, `override` or `overlay`." }
        epoch: { type: integer }
        revision: { type: integer }
        dryRun: { type: boolean }
        valid: { type: array, items: { type: string } }
    RuleResult:
      type: object
      required: [state]
      properties:
        state: { type: string,
          description: "`active`, `not_for_this_node`, `rejected`, `retired`, `accepted` or `ended`." }
        version: { type: integer }
        overlay: { type: boolean }
        why: { type: string, description: "Why the node rejects the rule." }
        warnings: { type: array, items: { type: string } }
        endedRollout: { type: boolean }
    Delta:
      description: If the caller is up to date, only `current` is set.
      type: object
      properties:
        current: { type: boolean }
        replace: { type: boolean }
        head: { $ref: "#/components/schemas/SignedHead" }
        rules: { type: object, additionalProperties: { $ref: "#/components/schemas/DeltaRecord" } }
    DeltaRecord:
      type: object
      required: [version, revision, createdMs, changedMs]
      properties:
        version: { type: integer }
        revision: { type: integer }
        createdMs: { type: integer }
        changedMs: { type: integer }
        retired: { type: boolean }
        raw: { type: string, description: "The signed bytes." }
        data: { anyOf: [{ $ref: "#/components/schemas/RuleData" }, { type: "null" }] }
    Draining:
      type: object
      required: [draining]
      properties:
        draining: { type: boolean }
        kept: { type: boolean }
        node: { type: string }
    PurgeResult:
      type: object
      required: [log, number]
      properties:
        log: { type: string }
        number: { type: integer }
        progress: { $ref: "#/components/schemas/PurgeProgress", description: "Only after `wait`." }
        warnings: { type: array, items: { type: string } }
    PurgeProgress:
      type: object
      required: [complete, byNeighbours, applied, withoutCache, waiting, absent, waitingNodes, absentNodes]
      properties:
        complete: { type: boolean }
        byNeighbours: { type: boolean }
        applied: { type: integer }
        withoutCache: { type: integer, description: "Always 0." }
        waiting: { type: integer }
        absent: { type: integer }
        waitingNodes: { type: array, items: { type: string } }
        absentNodes: { type: array, items: { type: string } }
    Purges:
      type: object
      required: [purges]
      properties:
        purges: { type: array, items: { $ref: "#/components/schemas/PurgeEntry" } }
    StoredRules:
      type: object
      required: [epoch, revision, count, rules, next]
      properties:
        epoch: { type: integer }
        revision: { type: integer }
        count: { type: integer }
        rules: { type: object, additionalProperties: { $ref: "#/components/schemas/StoredRule" } }
        next: { type: [string, "null"] }
    StoredRule:
      type: object
      required: [version, revision, createdMs, changedMs, data]
      properties:
        version: { type: integer }
        revision: { type: integer }
        createdMs: { type: integer }
        changedMs: { type: integer }
        data: { anyOf: [{ $ref: "#/components/schemas/RuleData" }, { type: "null" }] }
        rollout: { $ref: "#/components/schemas/Rollout" }
    Nodes:
      type: object
      required: [epoch, revision, fenced, nodes]
      properties:
        epoch: { type: integer }
        revision: { type: integer }
        fenced: { type: string, description: "Why the orchestrator is not accepting writes; usually empty." }
        nodes: { type: array, items: { $ref: "#/components/schemas/ListedNode" } }
    ListedNode:
      description: "`NodeStatus` in fleet.proto describes the fields."
      type: object
      required: [node, region, labels, trafficAddresses, peerAddress, url, programVersion, connected, lastSeenMsAgo,
        behindMs, activeRevision, activeEpoch, overrides, rejected, feed, path, alarm, draining, state, detail, next]
      properties:
        node: { type: string }
        region: { type: string }
        labels: { type: object, additionalProperties: { type: string } }
        trafficAddresses: { type: array, items: { type: string } }
        peerAddress: { type: string,
          description: "The address that other nodes use. It starts with `http://` even if the port requires TLS." }
        url: { type: [string, "null"],
          description: "The URL for users and tools. It starts with `https://` in a fleet with certificates, and passes certificate verification unless the node is behind NAT or on an orchestrator's machine." }
        programVersion: { type: string }
        connected: { type: boolean }
        lastSeenMsAgo: { type: [integer, "null"] }
        behindMs: { type: [integer, "null"] }
        activeRevision: { type: [integer, "null"] }
        activeEpoch: { type: [integer, "null"] }
        overrides: { type: [integer, "null"] }
        rejected: { type: [integer, "null"] }
        feed: { type: [string, "null"] }
        path: { type: [string, "null"] }
        alarm: { type: [string, "null"] }
        draining: { type: [boolean, "null"] }
        state: { type: string }
        detail: { type: string }
        next: { type: string }
    Propagation:
      description: "`GetPropagationResponse` in fleet.proto describes the fields."
      type: object
      required: [epoch, revision, connected, reached, rejected, unreached, byStream, byPeer, timed, p50Ms, p99Ms,
        lastMs, lastNode, waiting, unreachable, rejections]
      properties:
        epoch: { type: [integer, "null"] }
        revision: { type: [integer, "null"] }
        connected: { type: integer }
        reached: { type: integer }
        rejected: { type: integer }
        unreached: { type: integer }
        byStream: { type: integer }
        byPeer: { type: integer }
        timed: { type: boolean }
        p50Ms: { type: number }
        p99Ms: { type: number }
        lastMs: { type: number }
        lastNode: { type: string }
        waiting: { type: array, items: { type: string } }
        unreachable: { type: array, items: { type: string } }
        rejections: { type: array, items: { $ref: "#/components/schemas/Rejection" } }
    Rejection:
      type: object
      required: [node, rule, why, version]
      properties:
        node: { type: string }
        rule: { type: [string, "null"] }
        why: { type: [string, "null"] }
        version: { type: [integer, "null"] }
    Versions:
      type: object
      required: [rule, versions, writable]
      properties:
        rule: { type: string }
        versions: { type: array, items: { $ref: "#/components/schemas/StoredVersion" } }
        writable: { type: boolean, description: "Whether the caller may write the rule." }
    StoredVersion:
      type: object
      required: [version, revision, at, author, message, kind, data]
      properties:
        version: { type: integer }
        revision: { type: integer }
        at: { type: integer }
        author: { type: string }
        message: { type: string }
        kind: { type: string,
          description: "`written`, `retired`, `adopted` or `merged`; for a version that lost a conflict or merge, `conflict`, `orphaned` or `archived`." }
        data: { anyOf: [{ $ref: "#/components/schemas/RuleData" }, { type: "null" }],
          description: "Null for a deletion." }
        rollout: { $ref: "#/components/schemas/Rollout" }
    Commits:
      type: object
      required: [changes, next]
      properties:
        changes: { type: array, items: { $ref: "#/components/schemas/Commit" } }
        next: { type: [integer, "null"] }
    EndedProblems:
      type: object
      required: [problems]
      properties:
        problems: { type: array, items: { $ref: "#/components/schemas/ProblemEntry" } }
    Committed:
      type: object
      required: [version]
      properties:
        version: { type: [integer, "null"], description: "The version of the first rule that was written." }
        warnings: { type: array, items: { type: string } }
    Version:
      description: Only orchestrators return the fields after `commit`.
      type: object
      required: [version, commit]
      properties:
        version: { type: string }
        commit: { type: [string, "null"] }
        role: { type: string }
        cluster: { type: string }
        name: { type: string }
        key: { type: string }
    SeedStatus:
      type: object
      required: [epoch, revision, overrides, sealingKeys]
      properties:
        epoch: { type: integer }
        revision: { type: integer }
        overrides: { type: string, description: "A hash of the overrides." }
        sealingKeys: { type: string, description: "A hash of the sealing keys." }
    # The remaining schemas are generated: see src/control/messages/peer/json/schemas.rs.
    AddressEntry:
      description: One of the addresses of a target's host name.
      properties:
        address:
          type: string
        latencyMs:
          type:
          - number
          - "null"
        state:
          type: string
      required:
      - address
      - state
      - latencyMs
      type: object
    Address:
      properties:
        address:
          type: string
        latencyMs:
          type:
          - number
          - "null"
        state:
          type: string
      required:
      - address
      - state
      - latencyMs
      type: object
    Addresses:
      description: A node's addresses.
      properties:
        peer:
          type:
          - string
          - "null"
        ports:
          description: Its named ports, in the format of `--port`.
          items:
            type: string
          type: array
        traffic:
          items:
            type: string
          type: array
      required:
      - traffic
      - peer
      type: object
    Arrival:
      description: How the latest revision reached a node.
      properties:
        afterMs:
          type:
          - number
          - "null"
        byStream:
          type: boolean
      required:
      - afterMs
      - byStream
      type: object
    BalanceChange:
      description: >-
        A change of the locality that a rule prefers at a node, or of the condition of
        one of its targets.
      properties:
        at:
          description: In milliseconds since 1970.
          minimum: 0
          type: integer
        node:
          description: Only in the fleet's document.
          type:
          - string
          - "null"
        text:
          description: "The change and its reason, such as \"left fra: 410 ms against 95 ms in iad\"."
          type: string
      required:
      - at
      - text
      type: object
    Beacon:
      properties:
        cluster:
          $ref: "#/components/schemas/Binary"
        epoch:
          minimum: 0
          type: integer
        fingerprint:
          $ref: "#/components/schemas/Binary"
        floor:
          minimum: 0
          type: integer
        key:
          $ref: "#/components/schemas/Binary"
        revision:
          minimum: 0
          type: integer
        signature:
          $ref: "#/components/schemas/Binary"
        tick:
          minimum: 0
          type:
          - integer
          - "null"
        top:
          minimum: 0
          type: integer
      required:
      - cluster
      - epoch
      - revision
      - floor
      - top
      - fingerprint
      - key
      - signature
      type: object
    Binary:
      description: Bytes as base64.
      type: string
    Cache:
      description: Cache size and request stats across all nodes.
      properties:
        bytes:
          minimum: 0
          type: integer
        entries:
          minimum: 0
          type: integer
        hitShare:
          type:
          - number
          - "null"
        limitBytes:
          minimum: 0
          type: integer
        requestsPerSecond:
          type: number
        results:
          additionalProperties:
            type: number
          description: The share of each `CacheResult`.
          type:
          - object
          - "null"
        rules:
          items:
            $ref: "#/components/schemas/CachedRule"
          type: array
        staleOnErrorShare:
          type:
          - number
          - "null"
      required:
      - requestsPerSecond
      - rules
      - bytes
      - limitBytes
      - entries
      type: object
    CachedRule:
      description: A rule with a cache.
      properties:
        hitShare:
          type:
          - number
          - "null"
        id:
          type: string
        requestsPerSecond:
          type: number
        results:
          additionalProperties:
            type: number
          description: The share of each `CacheResult`.
          type:
          - object
          - "null"
        staleOnErrorShare:
          type:
          - number
          - "null"
        unstored:
          anyOf:
          - $ref: "#/components/schemas/Unstored"
          - type: "null"
      required:
      - id
      - requestsPerSecond
      type: object
    CertificateEntry:
      description: The certificate for one name.
      properties:
        expiresAt:
          minimum: 0
          type:
          - integer
          - "null"
        lastError:
          type:
          - string
          - "null"
        name:
          type: string
        nextAttemptAt:
          minimum: 0
          type:
          - integer
          - "null"
        node:
          type:
          - string
          - "null"
        source:
          type:
          - string
          - "null"
        state:
          type: string
      required:
      - name
      - state
      type: object
    Change:
      description: A commit, and how far it has propagated to the connected nodes.
      properties:
        afterMs:
          type:
          - number
          - "null"
        at:
          minimum: 0
          type: integer
        author:
          type: string
        message:
          type: string
        nodes:
          minimum: 0
          type: integer
        reached:
          minimum: 0
          type: integer
        rejected:
          minimum: 0
          type: integer
        revision:
          minimum: 0
          type: integer
        rules:
          items:
            $ref: "#/components/schemas/VersionChange"
          type: array
        rulesTotal:
          minimum: 0
          type: integer
      required:
      - revision
      - at
      - author
      - message
      - rules
      - rulesTotal
      - reached
      - nodes
      - rejected
      type: object
    Commit:
      description: A commit.
      properties:
        at:
          minimum: 0
          type: integer
        author:
          type: string
        message:
          type: string
        revision:
          minimum: 0
          type: integer
        rules:
          items:
            $ref: "#/components/schemas/VersionChange"
          type: array
        rulesTotal:
          minimum: 0
          type: integer
      required:
      - revision
      - at
      - author
      - message
      - rules
      - rulesTotal
      type: object
    Detour:
      description: The third region through which nodes of one region reach another.
      properties:
        from:
          type: string
        through:
          type: string
        to:
          type: string
      required:
      - from
      - to
      - through
      type: object
    Digest:
      description: A digest or a reply with its details.
      properties:
        beacon:
          anyOf:
          - $ref: "#/components/schemas/Beacon"
          - type: "null"
        buckets:
          anyOf:
          - $ref: "#/components/schemas/Binary"
          - type: "null"
          description: Eight bytes for each bucket of the sender's overrides.
        cluster:
          anyOf:
          - $ref: "#/components/schemas/Binary"
          - type: "null"
        from:
          description: The peer port of the sender, as `http://IP:PORT`.
          type: string
        head:
          anyOf:
          - $ref: "#/components/schemas/SignedHead"
          - type: "null"
        headBeacon:
          anyOf:
          - $ref: "#/components/schemas/HeadBeacon"
          - type: "null"
          description: Replaces `beacon` if the beacon has the same fields and key as `head`.
        live:
          description: Whether the sender's stream delivers every change in time.
          type:
          - boolean
          - "null"
        marks:
          $ref: "#/components/schemas/Marks"
        node:
          type:
          - string
          - "null"
        orchestrator:
          type: string
        overrides:
          anyOf:
          - $ref: "#/components/schemas/Summary"
          - type: "null"
        purges:
          type:
          - string
          - "null"
        region:
          type: string
        sightings:
          description: Nodes whose own reports may not reach the orchestrator.
          items:
            $ref: "#/components/schemas/IndirectReport"
          type:
          - array
          - "null"
        versions:
          additionalProperties:
            minimum: 0
            type: integer
          description: The versions of up to 1,000 rules, by id.
          type: object
      required:
      - from
      - versions
      type: object
    DigestReply:
      description: A digest or a reply with its details.
      properties:
        beacon:
          anyOf:
          - $ref: "#/components/schemas/Beacon"
          - type: "null"
        buckets:
          anyOf:
          - $ref: "#/components/schemas/Binary"
          - type: "null"
          description: Eight bytes for each bucket of the sender's overrides.
        head:
          anyOf:
          - $ref: "#/components/schemas/SignedHead"
          - type: "null"
        headBeacon:
          anyOf:
          - $ref: "#/components/schemas/HeadBeacon"
          - type: "null"
          description: Replaces `beacon` if the beacon has the same fields and key as `head`.
        live:
          description: Whether the sender's stream delivers every change in time.
          type:
          - boolean
          - "null"
        marks:
          $ref: "#/components/schemas/Marks"
        newer:
          additionalProperties:
            minimum: 0
            type: integer
          description: The versions that the sender is missing.
          type: object
        orchestrator:
          type: string
        overrides:
          anyOf:
          - $ref: "#/components/schemas/Summary"
          - type: "null"
        purges:
          type:
          - string
          - "null"
        same:
          description: Replaces `head`, `overrides` and `purges` if they match the digest.
          type: boolean
        sightings:
          description: Nodes whose own reports may not reach the orchestrator.
          items:
            $ref: "#/components/schemas/IndirectReport"
          type:
          - array
          - "null"
        want:
          description: The rules that the receiver is missing.
          items:
            type: string
          type: array
      required:
      - want
      - newer
      type: object
    Distance:
      description: The shortest round trip between two regions.
      properties:
        from:
          type: string
        rttMs:
          type: number
        to:
          type: string
      required:
      - from
      - to
      - rttMs
      type: object
    Drained:
      additionalProperties: true
      description: Details of a region drain.
      properties:
        author:
          type: string
        message:
          type: string
        since:
          minimum: 0
          type: integer
      required:
      - since
      - author
      - message
      type: object
    ExplainedRelay:
      description: A relay that leads to a target.
      properties:
        address:
          type: string
        node:
          type: string
        state:
          type: string
        targetFails:
          type: boolean
      required:
      - node
      - address
      - state
      - targetFails
      type: object
    ExplainedTarget:
      description: A target as one node sees it. JSON has `null` for a number that is not finite.
      properties:
        addedBy:
          type:
          - string
          - "null"
        addresses:
          items:
            $ref: "#/components/schemas/AddressEntry"
          type:
          - array
          - "null"
        behindRelayMs:
          type:
          - number
          - "null"
        blockedByRelays:
          type:
          - boolean
          - "null"
        capacity:
          description: The target's `capacity`, and the open requests that are compared with it.
          minimum: 0
          type:
          - integer
          - "null"
        checkFailure:
          type:
          - string
          - "null"
        costMs:
          type:
          - number
          - "null"
        errorMs:
          type:
          - number
          - "null"
        estimateMs:
          type:
          - number
          - "null"
        handicap:
          type:
          - string
          - "null"
        inFlight:
          minimum: 0
          type: integer
        lastError:
          description: The latest error of a request to the target, and how long ago it occurred.
          type:
          - string
          - "null"
        leaving:
          type:
          - boolean
          - "null"
        leftOut:
          type:
          - string
          - "null"
        level:
          type:
          - string
          - "null"
        netMs:
          type:
          - number
          - "null"
        open:
          minimum: 0
          type:
          - integer
          - "null"
        pool:
          type:
          - string
          - "null"
        price:
          type:
          - number
          - "null"
        priority:
          maximum: 255
          minimum: 0
          type:
          - integer
          - "null"
        reducedBy:
          type:
          - string
          - "null"
        region:
          type: string
        relayNodes:
          items:
            $ref: "#/components/schemas/ExplainedRelay"
          type:
          - array
          - "null"
        relays:
          description: The number of relays, for a target that only another region reaches.
          minimum: 0
          type:
          - integer
          - "null"
        relaysDisagree:
          type:
          - string
          - "null"
        set:
          type:
          - string
          - "null"
        share:
          type:
          - number
          - "null"
        stall:
          type:
          - number
          - "null"
        state:
          type: string
        step:
          maximum: 255
          minimum: 0
          type:
          - integer
          - "null"
        svcMs:
          type:
          - number
          - "null"
        url:
          type: string
        weight:
          minimum: 0
          type: integer
      required:
      - url
      - region
      - weight
      - set
      - share
      - state
      - costMs
      - estimateMs
      - netMs
      - svcMs
      - price
      - stall
      - errorMs
      - inFlight
      type: object
    Explanation:
      description: The whole document.
      properties:
        action:
          type:
          - string
          - "null"
        alternative:
          minimum: 0
          type:
          - integer
          - "null"
        balanceChanges:
          description: The last changes in the rule's load balancing at this node, the oldest first.
          items:
            $ref: "#/components/schemas/BalanceChange"
          type: array
        internalRule:
          description: The internal rule to which `rule` dispatches the request.
          type:
          - string
          - "null"
        location:
          type:
          - string
          - "null"
        node:
          description: Only from a node, like `targets`, `places` and `sets_out`.
          type:
          - string
          - "null"
        notes:
          items:
            type: string
          type: array
        places:
          items:
            $ref: "#/components/schemas/PlaceEntry"
          type: array
        poolTargets:
          items:
            $ref: "#/components/schemas/PoolTarget"
          type:
          - array
          - "null"
        protectedBy:
          items:
            type: string
          type: array
        regions:
          description: Only from an orchestrator, like `pool_targets`.
          items:
            $ref: "#/components/schemas/RegionFlows"
          type:
          - array
          - "null"
        rejected:
          items:
            $ref: "#/components/schemas/OtherRule"
          type: array
        relayProblems:
          items:
            $ref: "#/components/schemas/RelayProblemEntry"
          type:
          - array
          - "null"
        rule:
          type:
          - string
          - "null"
        setsOut:
          items:
            type: string
          type:
          - array
          - "null"
        settings:
          items:
            $ref: "#/components/schemas/Setting"
          type: array
        sites:
          items:
            type: string
          type: array
        status:
          maximum: 65535
          minimum: 0
          type:
          - integer
          - "null"
        steps:
          items:
            $ref: "#/components/schemas/StepEntry"
          type: array
        targets:
          items:
            $ref: "#/components/schemas/ExplainedTarget"
          type:
          - array
          - "null"
        verdict:
          anyOf:
          - $ref: "#/components/schemas/VerdictEntry"
          - type: "null"
          default: null
        version:
          minimum: 0
          type:
          - integer
          - "null"
        why:
          type: string
      required:
      - rule
      - version
      - why
      - rejected
      - sites
      - protectedBy
      - settings
      - steps
      - verdict
      - notes
      type: object
    Figures:
      description: Recent request stats for the fleet, a region or a rule.
      properties:
        abandonedShare:
          type:
          - number
          - "null"
        failedShare:
          type:
          - number
          - "null"
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        p50Ms:
          type:
          - number
          - "null"
        p99Ms:
          type:
          - number
          - "null"
        refusedShare:
          type:
          - number
          - "null"
        rejectedShare:
          description: Present only for rules.
          type:
          - number
          - "null"
        requestsPerSecond:
          type:
          - number
          - "null"
        trafficUnknown:
          description: >-
            True if none of the nodes reports its traffic, in which case zero values are
            not meaningful.
          type: boolean
      type: object
    FilterEntry:
      description: A filter, and the rule or site that defines it.
      properties:
        from:
          type: string
        kind:
          type: string
        text:
          type: string
      required:
      - kind
      - from
      - text
      type: object
    Fleet:
      description: The fleet document. Only orchestrators set `rollouts` and the fields after it.
      properties:
        ageMs:
          minimum: 0
          type: integer
        at:
          minimum: 0
          type: integer
        cache:
          anyOf:
          - $ref: "#/components/schemas/Cache"
          - type: "null"
        certificates:
          items:
            $ref: "#/components/schemas/CertificateEntry"
          type:
          - array
          - "null"
        certificatesTotal:
          minimum: 0
          type:
          - integer
          - "null"
        changes:
          items:
            $ref: "#/components/schemas/Change"
          type: array
        cluster:
          type: string
        detached:
          description: Why the node that serves the document has no orchestrator.
          type:
          - string
          - "null"
        detours:
          items:
            $ref: "#/components/schemas/Detour"
          type: array
        distances:
          items:
            $ref: "#/components/schemas/Distance"
          type: array
        flows:
          items:
            $ref: "#/components/schemas/Flow"
          type: array
        groups:
          items:
            $ref: "#/components/schemas/GroupRow"
          type:
          - array
          - "null"
        healthy:
          type:
          - boolean
          - "null"
        history:
          $ref: "#/components/schemas/History"
        maintenance:
          description: The hosts that are in maintenance.
          items:
            type: string
          type:
          - array
          - "null"
        nodes:
          items:
            $ref: "#/components/schemas/NodeEntry"
          type: array
        nodesTotal:
          minimum: 0
          type: integer
        position:
          $ref: "#/components/schemas/LedgerPosition"
        problems:
          items:
            $ref: "#/components/schemas/ProblemEntry"
          type: array
        purges:
          items:
            $ref: "#/components/schemas/PurgeEntry"
          type: array
        refusals:
          items:
            $ref: "#/components/schemas/Refusal"
          type: array
        regionFlows:
          items:
            $ref: "#/components/schemas/RegionFlow"
          type: array
        regionTargets:
          items:
            $ref: "#/components/schemas/RegionTargets"
          type: array
        regions:
          items:
            $ref: "#/components/schemas/RegionEntry"
          type: array
        relays:
          items:
            $ref: "#/components/schemas/RelayEntry"
          type:
          - array
          - "null"
        relaysTotal:
          minimum: 0
          type:
          - integer
          - "null"
        rollouts:
          items:
            $ref: "#/components/schemas/RolloutEntry"
          type:
          - array
          - "null"
        rules:
          items:
            $ref: "#/components/schemas/RuleEntry"
          type: array
        rulesTotal:
          minimum: 0
          type: integer
        source:
          $ref: "#/components/schemas/Source"
        sources:
          items:
            $ref: "#/components/schemas/SyncEntry"
          type:
          - array
          - "null"
        sourcesTotal:
          minimum: 0
          type:
          - integer
          - "null"
        targets:
          items:
            $ref: "#/components/schemas/TargetEntry"
          type: array
        targetsTotal:
          minimum: 0
          type: integer
        tenants:
          items:
            $ref: "#/components/schemas/TenantEntry"
          type: array
        traffic:
          $ref: "#/components/schemas/Figures"
        trafficTone:
          description: "`good`, `idle` if there is almost no traffic, or `warn` if rules refuse most requests."
          type:
          - string
          - "null"
        version:
          minimum: 0
          type: integer
        windowMs:
          minimum: 0
          type: integer
      required:
      - version
      - cluster
      - source
      - at
      - ageMs
      - position
      - windowMs
      - traffic
      - healthy
      - problems
      - regions
      - targets
      - targetsTotal
      - regionTargets
      - flows
      - regionFlows
      - distances
      - detours
      - changes
      - nodes
      - nodesTotal
      - rules
      - rulesTotal
      - history
      - refusals
      - purges
      type: object
    FleetList:
      description: The result of a list query.
      properties:
        at:
          minimum: 0
          type: integer
        flows:
          items:
            $ref: "#/components/schemas/Flow"
          type: array
        history:
          anyOf:
          - $ref: "#/components/schemas/History"
          - type: "null"
          description: Present only if `period` is set.
        nodes:
          items:
            $ref: "#/components/schemas/NodeEntry"
          type: array
        rules:
          items:
            $ref: "#/components/schemas/RuleEntry"
          type: array
        targets:
          description: In a list of rules, only the targets of the matching rules.
          items:
            $ref: "#/components/schemas/TargetEntry"
          type: array
        total:
          description: How many entries match.
          minimum: 0
          type: integer
      required:
      - at
      - total
      - nodes
      - rules
      - targets
      - flows
      type: object
    Flow:
      description: The requests from one region to one target.
      properties:
        failedShare:
          type: number
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        latencyMs:
          type:
          - number
          - "null"
        p99Ms:
          type:
          - number
          - "null"
        region:
          type: string
        requestsPerSecond:
          type: number
        share:
          type: number
        target:
          minimum: 0
          type: integer
      required:
      - region
      - target
      - share
      - requestsPerSecond
      - failedShare
      type: object
    GroupRow:
      description: A node group; `GroupStatus` in `fleet.proto` describes the fields.
      properties:
        attention:
          minimum: 0
          type: integer
        lost:
          minimum: 0
          type: integer
        name:
          type: string
        nodes:
          minimum: 0
          type: integer
        region:
          type: string
        tokenExpiresAt:
          minimum: 0
          type:
          - integer
          - "null"
      required:
      - name
      - region
      - nodes
      - lost
      - attention
      type: object
    HeadBeacon:
      properties:
        signature:
          $ref: "#/components/schemas/Binary"
        tick:
          minimum: 0
          type: integer
      required:
      - tick
      - signature
      type: object
    History:
      description: |-
        Time series for the fleet's last hour, or for a period of a rule or node. Steps without reports
        are `null`.
      properties:
        byOutcome:
          additionalProperties:
            items:
              type:
              - number
              - "null"
            type: array
          description: "For a rule or a node: requests per second for each outcome."
          type:
          - object
          - "null"
        byStatus:
          additionalProperties:
            items:
              type:
              - number
              - "null"
            type: array
          type:
          - object
          - "null"
        end:
          minimum: 0
          type: integer
        failedShare:
          items:
            type:
            - number
            - "null"
          type: array
        hitShare:
          items:
            type:
            - number
            - "null"
          type: array
        nodes:
          description: The nodes that reported their traffic.
          items:
            minimum: 0
            type:
            - integer
            - "null"
          type: array
        p50Ms:
          items:
            type:
            - number
            - "null"
          type: array
        p99Ms:
          items:
            type:
            - number
            - "null"
          type: array
        refusedShare:
          items:
            type:
            - number
            - "null"
          type:
          - array
          - "null"
        requestsPerSecond:
          items:
            type:
            - number
            - "null"
          type: array
        stepMs:
          minimum: 0
          type: integer
        unusableTargets:
          description: |-
            For a rule or a node: the largest number of one rule's targets that were down or ejected on
            one node.
          items:
            minimum: 0
            type:
            - integer
            - "null"
          type:
          - array
          - "null"
      required:
      - stepMs
      - end
      - requestsPerSecond
      - failedShare
      - p50Ms
      - p99Ms
      - hitShare
      - nodes
      type: object
    IndirectReport:
      properties:
        ageMs:
          minimum: 0
          type: integer
        epoch:
          minimum: 0
          type: integer
        hasAlarm:
          type: boolean
        node:
          type: string
        rejected:
          items:
            $ref: "#/components/schemas/Rejected"
          type:
          - array
          - "null"
        revision:
          minimum: 0
          type: integer
        summaries:
          items:
            $ref: "#/components/schemas/SignedSummary"
          type: array
      required:
      - node
      - ageMs
      - epoch
      - revision
      type: object
    KnownOrchestrator:
      properties:
        connectMs:
          type:
          - number
          - "null"
        url:
          type: string
      required:
      - url
      - connectMs
      type: object
    Label:
      description: A note about a rule. Its `kind` determines which other fields are set.
      properties:
        actual:
          type:
          - number
          - "null"
        by:
          description: "For `never_matches`: the rule that takes the requests."
          type:
          - string
          - "null"
        kind:
          type: string
        target:
          minimum: 0
          type:
          - integer
          - "null"
        text:
          type:
          - string
          - "null"
        wanted:
          description: "For `canary`: the share that the smallest set should have."
          type:
          - number
          - "null"
        warns:
          type:
          - boolean
          - "null"
      required:
      - kind
      type: object
    Latency:
      properties:
        addresses:
          description: The addresses of the target's name, if they differ. Peers do not read them.
          items:
            $ref: "#/components/schemas/Address"
          readOnly: true
          type: array
        ageMs:
          description: The time since the last sample. Readers give older measurements less weight.
          minimum: 0
          type: integer
        confidence:
          description: The confidence in the estimate, from 0 to 1.
          type:
          - number
          - "null"
        err:
          description: The share of recent requests that failed.
          type:
          - number
          - "null"
        handicap:
          description: Why the target is penalised. Peers do not read it.
          readOnly: true
          type:
          - string
          - "null"
        latencyMs:
          description: The expected response time.
          type:
          - number
          - "null"
        netMs:
          description: The network round-trip part of the response time.
          type:
          - number
          - "null"
        samples:
          minimum: 0
          type: integer
        source:
          description: The source of the estimate, such as `measured`, `peer` or `default`.
          type: string
        svcMs:
          description: The target's processing part of the response time.
          type:
          - number
          - "null"
      required:
      - latencyMs
      - netMs
      - svcMs
      - err
      - confidence
      - samples
      - ageMs
      - source
      type: object
    LatencyEntry:
      description: The latency from a node to one target.
      properties:
        ageMs:
          minimum: 0
          type: integer
        handicap:
          type: string
        latencyMs:
          type: number
        source:
          type: string
        url:
          type: string
      required:
      - url
      - latencyMs
      - ageMs
      - source
      - handicap
      type: object
    LatencyInfo:
      properties:
        places:
          additionalProperties:
            items:
              $ref: "#/components/schemas/PlaceEntry"
            type: array
          description: >-
            Localities by rule, for up to 100 rules that recently chose between several
            localities.
          readOnly: true
          type:
          - object
          - "null"
        targets:
          additionalProperties:
            $ref: "#/components/schemas/Latency"
          description: Latencies by target URL.
          type: object
      required:
      - targets
      type: object
    LedgerPosition:
      description: The ledger position of the rules that the document describes.
      properties:
        epoch:
          minimum: 0
          type: integer
        revision:
          minimum: 0
          type: integer
      required:
      - epoch
      - revision
      type: object
    Links:
      description: A node's neighbours, targets and process stats, as reported at the time `at`.
      properties:
        at:
          minimum: 0
          type: integer
        moreTargets:
          type: boolean
        neighbours:
          items:
            $ref: "#/components/schemas/NeighbourEntry"
          type: array
        process:
          anyOf:
          - $ref: "#/components/schemas/ProcessEntry"
          - type: "null"
        targets:
          items:
            $ref: "#/components/schemas/LatencyEntry"
          type: array
      required:
      - at
      - neighbours
      - targets
      - moreTargets
      type: object
    Mark:
      description: The identifier of one override.
      properties:
        id:
          type: string
        node:
          type: string
        version:
          minimum: 0
          type: integer
      required:
      - id
      - version
      - node
      type: object
    Marks:
      items:
        $ref: "#/components/schemas/Mark"
      type: array
    Neighbour:
      properties:
        address:
          description: |-
            The peer port address that other nodes use. It starts with `http://` even if the port
            requires TLS.
          type: string
        kind:
          description: "`near`, `far`, `inbound` or `fixed`."
          type:
          - string
          - "null"
        node:
          description: The neighbour's name, once it has responded.
          type:
          - string
          - "null"
        region:
          type: string
        rttMs:
          description: The smoothed round-trip time, once it has been measured.
          type:
          - number
          - "null"
        since:
          description: When it became a neighbour.
          minimum: 0
          type:
          - integer
          - "null"
        url:
          description: >-
            The URL for users and tools. It starts with `https://` in a fleet with
            certificates.
          type:
          - string
          - "null"
      required:
      - address
      - region
      type: object
    NeighbourEntry:
      description: One neighbour of a node.
      properties:
        condition:
          type:
          - string
          - "null"
        kind:
          type: string
        name:
          type: string
        region:
          type:
          - string
          - "null"
        rttMs:
          type:
          - number
          - "null"
      required:
      - name
      - kind
      - rttMs
      - region
      - condition
      type: object
    NodeEntry:
      description: One node.
      properties:
        addresses:
          anyOf:
          - $ref: "#/components/schemas/Addresses"
          - type: "null"
          description: Present only when a single node is requested.
        arrival:
          anyOf:
          - $ref: "#/components/schemas/Arrival"
          - type: "null"
        condition:
          description: |-
            `fed` if the node gets updates from neighbours instead of its stream, `lost` for a missing
            group node, and otherwise the same as `state`.
          type: string
        confirmed:
          type:
          - boolean
          - "null"
        detail:
          type: string
        draining:
          type: boolean
        failedShare:
          type:
          - number
          - "null"
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        fedBy:
          type:
          - string
          - "null"
        feed:
          type:
          - string
          - "null"
        group:
          type:
          - string
          - "null"
        lastMessageAt:
          minimum: 0
          type:
          - integer
          - "null"
        links:
          anyOf:
          - $ref: "#/components/schemas/Links"
          - type: "null"
          description: Present only when a single node is requested.
        name:
          type: string
        neighbours:
          description: Present only in small regions, where the dashboard draws each node.
          items:
            type: string
          type:
          - array
          - "null"
        next:
          type: string
        p99Ms:
          type:
          - number
          - "null"
        programVersion:
          type: string
        region:
          type: string
        relayAddress:
          type:
          - string
          - "null"
        requestsPerSecond:
          type:
          - number
          - "null"
        revision:
          minimum: 0
          type:
          - integer
          - "null"
        state:
          type: string
      required:
      - name
      - region
      - state
      - draining
      - detail
      - next
      - revision
      - programVersion
      - lastMessageAt
      - condition
      type: object
    NodeStatus:
      description: The state of a node.
      properties:
        accepted:
          anyOf:
          - $ref: "#/components/schemas/LedgerPosition"
          - type: "null"
          default: null
          description: The position of the rules that the node has stored.
        active:
          anyOf:
          - $ref: "#/components/schemas/LedgerPosition"
          - type: "null"
          default: null
          description: The position of the rules that the node is serving.
        alarm:
          type: string
        behindMs:
          minimum: 0
          type: integer
        cluster:
          type:
          - string
          - "null"
        commit:
          type:
          - string
          - "null"
        confirmed:
          type: boolean
        diskFailing:
          type: boolean
        diskTrouble:
          type:
          - string
          - "null"
        drainKept:
          type: boolean
        draining:
          type: boolean
        feed:
          description: "The state of the stream: `live`, `lagging` or `lost`."
          type: string
        fingerprint:
          type:
          - string
          - "null"
        known:
          anyOf:
          - $ref: "#/components/schemas/LedgerPosition"
          - type: "null"
          default: null
          description: A newer position that is known to exist.
        neighbours:
          minimum: 0
          type: integer
        node:
          type: string
        notFollowing:
          type:
          - string
          - "null"
        orchestrator:
          type:
          - string
          - "null"
        orchestrators:
          items:
            $ref: "#/components/schemas/KnownOrchestrator"
          type: array
        overlays:
          minimum: 0
          type: integer
        overrides:
          minimum: 0
          type: integer
        path:
          description: How the last revision arrived.
          type: string
        provisional:
          type: boolean
        region:
          type: string
        rejected:
          items:
            $ref: "#/components/schemas/Rejected"
          type: array
        requests:
          minimum: 0
          type: integer
        rules:
          $ref: "#/components/schemas/RuleCounts"
        rulesFile:
          type: string
        rulesMissing:
          type:
          - string
          - "null"
        stalenessMs:
          description: The time since the last beacon, by any path.
          minimum: 0
          type:
          - integer
          - "null"
        trust:
          type: string
        unresolved:
          additionalProperties:
            type: string
          description: Why the host names of seeds or neighbours could not be resolved.
          type: object
        version:
          type: string
      required:
      - node
      - region
      - version
      - commit
      - cluster
      - fingerprint
      - accepted
      - active
      - known
      - behindMs
      - stalenessMs
      - feed
      - path
      - orchestrator
      - orchestrators
      - provisional
      - confirmed
      - trust
      - alarm
      - notFollowing
      - rulesMissing
      - rules
      - rejected
      - overrides
      - overlays
      - neighbours
      - requests
      - rulesFile
      - unresolved
      - draining
      - drainKept
      - diskFailing
      - diskTrouble
      type: object
    NotReady:
      description: The nodes of a region that are not ready, and the most important cause.
      properties:
        cause:
          type: string
        nodes:
          minimum: 0
          type: integer
      required:
      - nodes
      - cause
      type: object
    Origin:
      description: The requests of a rule that arrive in one region, or at one node of it.
      properties:
        abandonedShare:
          type:
          - number
          - "null"
        failedShare:
          type:
          - number
          - "null"
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        node:
          type:
          - string
          - "null"
        p50Ms:
          type:
          - number
          - "null"
        p99Ms:
          type:
          - number
          - "null"
        refusedShare:
          type:
          - number
          - "null"
        region:
          type: string
        rejectedShare:
          description: Present only for rules.
          type:
          - number
          - "null"
        requestsPerSecond:
          type:
          - number
          - "null"
        trafficUnknown:
          description: >-
            True if none of the nodes reports its traffic, in which case zero values are
            not meaningful.
          type: boolean
      required:
      - region
      type: object
    OtherRule:
      description: A rule that does not take the request.
      properties:
        rule:
          type: string
        why:
          type: string
      required:
      - rule
      - why
      type: object
    PassedConnections:
      description: >-
        Open connections that are passed through, and the bytes from and to their
        clients.
      properties:
        open:
          minimum: 0
          type: integer
        receivedBytesPerSecond:
          type: number
        sentBytesPerSecond:
          type: number
      required:
      - open
      - receivedBytesPerSecond
      - sentBytesPerSecond
      type: object
    PlaceEntry:
      description: A place as one node sees it, for a rule that chooses by latency.
      properties:
        costMs:
          type: number
        name:
          description: >-
            The region, followed by the zone if that is the node's own. Without a region,
            the first target.
          type: string
        netIsDefault:
          type: boolean
        netMs:
          type: number
        openRequests:
          minimum: 0
          type: integer
        set:
          type:
          - string
          - "null"
        share:
          type: number
        svcIsDefault:
          type: boolean
        svcMs:
          type: number
        targets:
          items:
            type: string
          type: array
        text:
          description: The numbers in words, such as "takes 205 + 25 ms".
          type: string
      required:
      - name
      - set
      - targets
      - share
      - costMs
      - svcMs
      - netMs
      - openRequests
      - svcIsDefault
      - netIsDefault
      - text
      type: object
    PoolEntry:
      description: The targets that a rule adds to a pool, or gets from it.
      properties:
        name:
          type: string
        sources:
          items:
            $ref: "#/components/schemas/PoolSource"
          type:
          - array
          - "null"
        targetsTotal:
          minimum: 0
          type: integer
      required:
      - name
      - targetsTotal
      type: object
    PoolSource:
      description: The targets that one rule has added to a pool.
      properties:
        rule:
          type: string
        targetsTotal:
          minimum: 0
          type: integer
        urls:
          items:
            type: string
          type: array
      required:
      - rule
      - urls
      - targetsTotal
      type: object
    PoolTarget:
      description: A target of a pool, and the rule that added it.
      properties:
        addedBy:
          type: string
        pool:
          type: string
        region:
          type: string
        url:
          type: string
      required:
      - url
      - region
      - pool
      - addedBy
      type: object
    Problem:
      additionalProperties: true
      description: An error response in the problem document format (RFC 9457).
      properties:
        code:
          type: string
        detail:
          type: string
        errors:
          items:
            $ref: "#/components/schemas/ProblemError"
          type: array
        status:
          maximum: 65535
          minimum: 0
          type: integer
        title:
          type: string
        type:
          type: string
      required:
      - type
      - title
      - status
      - code
      type: object
    ProblemEntry:
      description: Something that needs attention.
      properties:
        affected:
          description: The number of affected requests per second.
          type: number
        causes:
          items:
            type: string
          type: array
        command:
          type:
          - string
          - "null"
        ended:
          minimum: 0
          type:
          - integer
          - "null"
        evidence:
          items:
            type: string
          type: array
        firstSeen:
          minimum: 0
          type:
          - integer
          - "null"
        host:
          description: The host, if only its requests are affected.
          type:
          - string
          - "null"
        id:
          description: "`KIND:SUBJECT`, which stays the same while the problem is open."
          type: string
        includes:
          description: The ids of earlier problems with the same cause that were merged into this one.
          items:
            type: string
          type: array
        kind:
          type:
          - string
          - "null"
        next:
          type:
          - string
          - "null"
        node:
          type:
          - string
          - "null"
        nodes:
          items:
            type: string
          type: array
        partOf:
          description: The id of the problem that includes this one.
          type:
          - string
          - "null"
        path:
          description: >-
            The affected requests, such as `POST /checkout`, if the problem is limited to
            them.
          type:
          - string
          - "null"
        places:
          items:
            type: string
          type: array
        publicRules:
          description: The rules that dispatch or replay requests to `rules`.
          items:
            type: string
          type: array
        recurrences:
          description: How often it has recurred since `firstSeen`.
          minimum: 0
          type: integer
        region:
          type:
          - string
          - "null"
        resolution:
          description: |-
            Why the problem ended: `recovered`, `no_traffic`, `no_failures`, or `no_error` if it
            persists but is harmless.
          type:
          - string
          - "null"
        revision:
          minimum: 0
          type:
          - integer
          - "null"
        rule:
          type:
          - string
          - "null"
        rules:
          items:
            type: string
          type: array
        severity:
          type: string
        share:
          description: |-
            The share of its rules' requests that are affected, on `node` or in `region` if either is
            set.
          type:
          - number
          - "null"
        silence:
          anyOf:
          - $ref: "#/components/schemas/Silence"
          - type: "null"
        since:
          minimum: 0
          type:
          - integer
          - "null"
        subject:
          description: What is affected, unless `title` already says so.
          type:
          - string
          - "null"
        target:
          type:
          - string
          - "null"
        text:
          type: string
        title:
          description: What is wrong, in a few words.
          type:
          - string
          - "null"
        urgency:
          description: "`high` pages the on-call engineer, `low` can wait, and `muted` is never posted."
          type:
          - string
          - "null"
        what:
          description: The first part of `text`, without the fault locations, evidence and causes.
          type:
          - string
          - "null"
      required:
      - severity
      - kind
      - text
      - next
      - id
      - affected
      - recurrences
      type: object
    ProblemError:
      description: A single error within a problem document.
      properties:
        code:
          description: A stable, machine-readable error code.
          type: string
        detail:
          description: A human-readable description.
          type: string
        hint:
          description: A suggested fix.
          type:
          - string
          - "null"
        pointer:
          description: >-
            A JSON pointer to the error in the request body. Empty if it applies to the
            whole body.
          type: string
      required:
      - pointer
      - code
      - detail
      type: object
    ProcessEntry:
      description: Stats of a node's process.
      properties:
        connections:
          description: The number of open client connections.
          minimum: 0
          type: integer
        memoryBytes:
          minimum: 0
          type:
          - integer
          - "null"
        memoryLimitBytes:
          minimum: 0
          type:
          - integer
          - "null"
        startedAt:
          minimum: 0
          type: integer
      required:
      - startedAt
      - memoryBytes
      - memoryLimitBytes
      - connections
      type: object
    PurgeEntry:
      description: A recent purge in `GET /v1/purges` and in the fleet document.
      properties:
        at:
          minimum: 0
          type: integer
        author:
          type: string
        hosts:
          items:
            type: string
          type: array
        kind:
          type: string
        log:
          type: string
        node:
          type: string
        number:
          minimum: 0
          type: integer
        rulePrefixes:
          items:
            type: string
          type: array
        soft:
          type: boolean
        value:
          type: string
      required:
      - at
      - hosts
      - kind
      - value
      - soft
      - author
      - rulePrefixes
      - node
      - log
      - number
      type: object
    PurgeRequest:
      additionalProperties: false
      description: >-
        A purge request, before validation. `PurgeRequest` in `purge.proto` describes
        the fields.
      properties:
        all:
          type: boolean
        author:
          type: string
        hosts:
          items:
            type: string
          type: array
        prefixes:
          items:
            type: string
          type: array
        soft:
          type: boolean
        tags:
          items:
            type: string
          type: array
        timeoutMs:
          minimum: 0
          type: integer
        urls:
          items:
            type: string
          type: array
        wait:
          type: boolean
      type: object
    RedirectEntry:
      description: The destination of a redirect.
      properties:
        status:
          maximum: 65535
          minimum: 0
          type: integer
        to:
          type: string
      required:
      - status
      - to
      type: object
    Refusal:
      description: A reason for refusing requests, with the rule or site responsible.
      properties:
        cause:
          type: string
        requestsPerSecond:
          type: number
        rule:
          type:
          - string
          - "null"
      required:
      - cause
      - requestsPerSecond
      type: object
    RegionEntry:
      description: A summary of the nodes in one region.
      properties:
        abandonedShare:
          type:
          - number
          - "null"
        attention:
          minimum: 0
          type: integer
        conditions:
          additionalProperties:
            minimum: 0
            type: integer
          description: How many nodes have each `condition`.
          type: object
        current:
          description: How many nodes are known to use the newest revision.
          minimum: 0
          type: integer
        drained:
          anyOf:
          - $ref: "#/components/schemas/Drained"
          - type: "null"
        failedShare:
          type:
          - number
          - "null"
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        links:
          additionalProperties:
            minimum: 0
            type: integer
          description: How many neighbours its nodes have in each region.
          type: object
        name:
          type: string
        nodes:
          minimum: 0
          type: integer
        notReady:
          anyOf:
          - $ref: "#/components/schemas/NotReady"
          - type: "null"
        p50Ms:
          type:
          - number
          - "null"
        p99Ms:
          type:
          - number
          - "null"
        refusedShare:
          type:
          - number
          - "null"
        rejectedShare:
          description: Present only for rules.
          type:
          - number
          - "null"
        requestsPerSecond:
          type:
          - number
          - "null"
        trafficUnknown:
          description: >-
            True if none of the nodes reports its traffic, in which case zero values are
            not meaningful.
          type: boolean
      required:
      - name
      - nodes
      - attention
      - conditions
      - current
      - links
      type: object
    RegionFlow:
      description: The requests from the nodes of one region to all targets of one region.
      properties:
        failedShare:
          type: number
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        from:
          type: string
        requestsPerSecond:
          type: number
        to:
          type: string
      required:
      - from
      - to
      - requestsPerSecond
      - failedShare
      type: object
    RegionFlows:
      description: Where the nodes of one region have sent the last requests of the rule.
      properties:
        region:
          type: string
        targets:
          items:
            $ref: "#/components/schemas/TargetShare"
          type: array
      required:
      - region
      - targets
      type: object
    RegionTargets:
      description: A summary of the targets in one region.
      properties:
        region:
          type: string
        requestsPerSecond:
          type: number
        states:
          additionalProperties:
            minimum: 0
            type: integer
          description: The number of targets in each `state`.
          type: object
      required:
      - region
      - states
      - requestsPerSecond
      type: object
    Rejected:
      properties:
        id:
          type: string
        version:
          minimum: 0
          type: integer
        why:
          type: string
      required:
      - id
      - version
      - why
      type: object
    Relay:
      properties:
        address:
          type: string
        detourTo:
          description: The regions that the node currently reaches through this relay.
          items:
            type: string
          type: array
        node:
          type: string
        region:
          type: string
      required:
      - region
      - node
      - address
      type: object
    RelayEntry:
      description: A node that forwards requests for other regions.
      properties:
        address:
          type: string
        detail:
          type: string
        node:
          type: string
        region:
          type: string
        state:
          type: string
      required:
      - node
      - region
      - address
      - state
      - detail
      type: object
    RelayProblemEntry:
      description: A problem with the relays of a region in which the rule has targets.
      properties:
        next:
          type: string
        region:
          type:
          - string
          - "null"
        text:
          type: string
      required:
      - region
      - text
      - next
      type: object
    ReplicaEntry:
      description: One address of a target.
      properties:
        address:
          type: string
        state:
          description: "`ok`, `down`, `ejected` or `out_of_service`."
          type: string
        unusedAt:
          description: The nodes that do not use it.
          items:
            type: string
          type: array
      required:
      - address
      - state
      - unusedAt
      type: object
    RolloutEntry:
      description: A rollout in progress.
      properties:
        author:
          type: string
        began:
          minimum: 0
          type: integer
        detail:
          type: string
        id:
          type: string
        nodes:
          minimum: 0
          type: integer
        nodesNew:
          minimum: 0
          type: integer
        rules:
          items:
            type: string
          type: array
        rulesTotal:
          minimum: 0
          type: integer
        stage:
          type:
          - string
          - "null"
        stageNumber:
          minimum: 0
          type: integer
        stages:
          minimum: 0
          type: integer
        state:
          type: string
        unclear:
          type: boolean
      required:
      - id
      - rules
      - rulesTotal
      - state
      - stage
      - stageNumber
      - stages
      - nodesNew
      - nodes
      - detail
      - unclear
      - began
      - author
      type: object
    RuleAbort:
      additionalProperties: false
      description: "Fault injection: deliberately fails some requests."
      properties:
        percent:
          description: >-
            The percentage of requests that get a 500 without reaching a target. With
            `passthrough` or `tcp`, their connections are closed.
          pattern: ^[0-9]{1,3}(\.[0-9]{1,2})?%$
          type: string
      required:
      - percent
      type: object
    RuleAccess:
      additionalProperties: false
      anyOf:
      - required:
        - allow
      - required:
        - deny
      description: >-
        Which requests are allowed. A request must not match `deny`, and must match
        `allow` if that is set.
      properties:
        allow:
          description: >-
            Only requests that match one of these alternatives are allowed. Defaults to all
            requests.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleAlternative"
          minItems: 1
          type: array
        close:
          description: >-
            Closes the connection without a response. With HTTP/2 and HTTP/3, only the
            stream is closed.
          type: boolean
        deny:
          description: >-
            Requests that match one of these alternatives are refused, even if they match
            `allow`.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleAlternative"
          type: array
        status:
          description: The status for refused requests. Defaults to `403`.
          maximum: 599
          minimum: 400
          type: integer
      type: object
    RuleAccessLog:
      additionalProperties: false
      description: Whether requests are written to the access log.
      properties:
        "off":
          description: "If true, requests are not logged. With `accessLog: {}`, they are logged even if a site has turned the log off."
          type: boolean
      type: object
    RuleActiveHealth:
      additionalProperties: false
      description: Health checks sent to every target. Set exactly one of path, grpc and tcp.
      oneOf:
      - required:
        - path
      - required:
        - grpc
      - required:
        - tcp
      properties:
        exclusive:
          description: "Whether only one target may have the role: true for a primary, and false for replicas. If several targets claim an exclusive role, a node keeps using the holder unless it saw a promotion."
          type: boolean
        exclusiveBy:
          description: >-
            With "region", the targets of one region hold an exclusive role together, as
            application servers next to a database's primary do. Each listed target needs a
            `region`.
          enum:
          - region
          type: string
        expect:
          description: A string that the first 64 KiB of the response to a `tcp` check must contain.
          type: string
        expectBody:
          description: >-
            A string that the first 64 KiB of the response body must contain, for a `path`
            check.
          type: string
        fall:
          description: >-
            The number of consecutive failed checks that mark a target as down. A target's
            first result applies immediately. Defaults to `2`.
          maximum: 100
          minimum: 1
          type: integer
        grpc:
          allOf:
          - $ref: "#/components/schemas/RuleGrpcHealth"
          description: >-
            A `grpc.health.v1` check, which must return SERVING. Targets must use
            `https://` or `h2c://`.
        headers:
          additionalProperties:
            type: string
          description: >-
            Headers for a `path` or `grpc` check. Tokens without write access to the rule
            see "…" instead of the values.
          type: object
        host:
          description: >-
            The `Host` header to send. Defaults to `rewrite.host`, then `serverName`, then
            the first exact name in `match.hosts`.
          type: string
        interval:
          description: The time between two checks. Defaults to "10s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        path:
          description: The path for a GET request, which must return one of the `statuses`.
          pattern: ^/
          type: string
        port:
          description: >-
            The port to check. If the target is `h2c://`, a `path` check uses HTTP/1.1 on
            this port. Defaults to the target's port.
          maximum: 65535
          minimum: 1
          type: integer
        rise:
          description: >-
            The number of consecutive passed checks that mark a target as up again.
            Defaults to `2`.
          maximum: 100
          minimum: 1
          type: integer
        scheme:
          anyOf:
          - enum:
            - http
            - https
          - pattern: ^([Hh][Tt][Tt][Pp]|[Hh][Tt][Tt][Pp][Ss])$
          description: Whether the check uses TLS. By default, it does if the target does.
          type: string
        selectsRole:
          description: >-
            Uses the check to select targets by role, such as a database primary. A target
            with a different response receives no traffic, and is not reported as a problem
            as long as one target passes. Requires `exclusive`.
          type: boolean
        send:
          description: >-
            The string that a `tcp` check sends. Tokens without write access to the rule
            see "…" instead.
          type: string
        statuses:
          description: >-
            The statuses or status classes that pass a `path` check. Defaults to `["2xx",
            "3xx"]`.
          items:
            maximum: 599
            minimum: 200
            pattern: ^[2-5]([0-9][0-9]|xx)$
            type:
            - string
            - integer
          minItems: 1
          type: array
        tcp:
          const: true
          description: >-
            Checks that the target's port is open. Without `send`, `expect` and a PROXY
            header, the application sees no connection, so MySQL and MariaDB do not count an
            error.
          type: boolean
        timeout:
          description: The timeout for one check, at most `interval`. Defaults to "2s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
      type: object
    RuleAlternative:
      additionalProperties: false
      description: One way to match a request. All conditions that are set must match.
      properties:
        clientAddress:
          description: >-
            Networks or single addresses, one of which must contain the client address. The
            list must not be empty.
          items:
            type: string
          minItems: 1
          type: array
        headerText:
          description: >-
            Conditions on header values. A repeated header matches if any of its values
            does.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleTextMatch"
          minItems: 1
          type: array
        headers:
          additionalProperties:
            type: string
          description: >-
            Header names (case-insensitive) and their exact values. For a repeated header,
            the first value is compared.
          type: object
        hostRegex:
          description: A regular expression for the whole host, without its port.
          type: string
        methods:
          description: >-
            Methods in upper case. GET does not include HEAD, and CONNECT and TRACE are
            never forwarded. Defaults to any method.
          items:
            type: string
          minItems: 1
          type: array
        not:
          description: Alternatives, none of which may match. `not` cannot be nested.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleCondition"
          type: array
        path:
          allOf:
          - $ref: "#/components/schemas/RulePathMatch"
          description: "A condition on the path: exactly one of `prefix`, `exact` and `regex`. Defaults to any path."
        peerAddress:
          description: >-
            Networks or single addresses, one of which must contain the connection's source
            address. Behind a CDN, that is the CDN's address; with the PROXY protocol, it is
            the address in the PROXY header.
          items:
            type: string
          minItems: 1
          type: array
        query:
          additionalProperties:
            type: string
          description: Query parameters with their exact values, percent-encoded as clients send them.
          type: object
        queryText:
          description: >-
            Conditions on decoded query parameter values. A repeated parameter matches if
            any of its values does.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleTextMatch"
          minItems: 1
          type: array
        scheme:
          anyOf:
          - enum:
            - http
            - https
          - pattern: ^([Hh][Tt][Tt][Pp]|[Hh][Tt][Tt][Pp][Ss])$
          description: >-
            The scheme that the client used, or that one of the `--trusted-proxies`
            reports. Defaults to either.
          type: string
      type: object
    RuleBalance:
      additionalProperties: false
      description: How a target is chosen.
      properties:
        boundedLoad:
          description: >-
            With the "hash" policy, sends requests to another target once a target has
            eight requests in flight and 25% more than its share. Suitable for caches and shards,
            but not for sessions.
          type: boolean
        hash:
          allOf:
          - $ref: "#/components/schemas/RuleHashKey"
          description: "The key of the \"hash\" policy, which requires it: exactly one of `header`, `cookie` and `clientIp`."
        policy:
          description: How a node chooses a target within a target group. Defaults to "latency".
          enum:
          - latency
          - least_requests
          - round_robin
          - first
          - hash
          type: string
        regions:
          description: >-
            The regions whose targets a node uses. A node follows the first entry for its
            region, and uses no target if there is none. By default, all regions are treated
            equally.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleRegionPreference"
          minItems: 1
          type: array
        spillBelow:
          description: >-
            If less than this share of a priority level or a step of `regions` is
            available, by weight, the next one gets requests too. By default, that only happens when
            no target is left.
          pattern: ^[0-9]{1,3}(\.[0-9]{1,2})?%$
          type: string
        sticky:
          allOf:
          - $ref: "#/components/schemas/RuleSticky"
          description: >-
            Keeps each client on one target, using a cookie that the proxy sets. Cannot be
            combined with the "hash" policy.
      type: object
    RuleBasicAuth:
      additionalProperties: false
      anyOf:
      - required:
        - users
      - required:
        - usersFile
      description: Basic authentication (RFC 7617). Requires users, usersFile or both.
      properties:
        forward:
          description: Forwards the `Authorization` header to the target. By default, it is removed.
          type: boolean
        realm:
          description: The realm that browsers show. Defaults to "Restricted".
          type: string
        userHeader:
          description: The header in which the target receives the user name.
          type: string
        users:
          description: >-
            Up to 1,000 entries in htpasswd format, "NAME:HASH" or "NAME:HASH:COMMENT",
            with a bcrypt, apr1, SHA-256 crypt or SHA-512 crypt hash. Generate one with
            `tradewind password NAME`. If a name is repeated, the first entry applies. Tokens without
            write access to the rule see "…" instead of the hash.
          items:
            type: string
          type: array
        usersFile:
          description: >-
            An htpasswd file in the `logins` directory under each node's `--data`. It can
            be combined with `users`.
          type: string
      type: object
    RuleBuffering:
      additionalProperties: false
      description: >-
        How much of a request or response to buffer, so that slow clients do not tie up
        targets.
      properties:
        request:
          description: >-
            Request bodies up to this size, at most "1GiB", are buffered before a target is
            chosen. gRPC calls are never buffered. By default, bodies of a known length up
            to "64KiB" are buffered, unless the request has `Expect`.
          pattern: ^[0-9]+(B|KiB|MiB|GiB|TiB)$
          type: string
        response:
          description: >-
            How much of a response to read ahead of a slow client, at most "1GiB". This
            does not delay the response. By default, responses are not buffered.
          pattern: ^[0-9]+(B|KiB|MiB|GiB|TiB)$
          type: string
      type: object
    RuleCache:
      additionalProperties: false
      description: A shared response cache (RFC 9111).
      properties:
        errorTtl:
          description: The maximum time to cache errors other than 404 and 410. Defaults to "5s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        ignoreQuery:
          description: >-
            Query parameters to remove from the cache key and from the request to the
            target. A name may end with "*".
          items:
            type: string
          type: array
        "off":
          description: >-
            Turns off the cache of a site or of a later entry for these requests, even for
            other spellings of their path.
          type: boolean
        parent:
          description: "Where to send a cache miss: \"auto\" for a node near the target, \"none\" for the target itself, or a region name for a node in that region. Defaults to \"auto\"."
          type: string
        purgeFrom:
          description: >-
            The client networks whose PURGE requests purge the caches of all nodes. Other
            clients get a 403. By default, PURGE is forwarded to the target.
          items:
            type: string
          minItems: 1
          type: array
        sessionCookies:
          description: >-
            The cookies that personalise a response; "*" in a name is a wildcard. A request
            with one of them bypasses the cache, and cookies are stripped from other
            cacheable requests. Use `[none]` if no cookie affects responses. By default, all cookies
            are forwarded and treated as credentials.
          items:
            type: string
          minItems: 1
          type: array
        staleIfError:
          description: >-
            How long to serve a stale response while all targets are failing, unless the
            response has `stale-if-error`. "0s" turns this off. The default is "1h", but a
            response with `s-maxage` is only served stale if you set this field.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        staleWhileRevalidate:
          description: >-
            How long to serve a stale response while revalidating it, unless the response
            has `stale-while-revalidate`. By default, clients wait.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        ttl:
          description: >-
            The lifetime of 200, 301 and 308 responses that do not specify their own. Only
            applies to requests without credentials. By default, such responses are not
            cached.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
      type: object
    RuleClientCertificate:
      additionalProperties: false
      description: Requires a client certificate (mutual TLS) for match.hosts or on named ports.
      properties:
        ca:
          description: >-
            Up to 64 PEM-encoded CA certificates, one of which must have issued the client
            certificate. You can also list a client's own certificate. A self-signed one is
            also a CA, unless it has `CA:FALSE`.
          type: string
        commonNames:
          description: >-
            Up to 1,024 names, one of which must be the common name in the certificate's
            subject. If `names` is also set, both must match. Defaults to any name.
          items:
            type: string
          minItems: 1
          type: array
        copyFields:
          additionalProperties:
            type: string
          description: >-
            Certificate fields to forward to the target, mapped to header names. The fields
            are `name`, `subject`, `issuer`, `pem` and `verified`.
          type: object
        names:
          description: >-
            Up to 1,024 names. The certificate must have one of them as a DNS name, a URI
            or its common name. Defaults to any name.
          items:
            type: string
          minItems: 1
          type: array
        optional:
          description: >-
            Allows clients without a certificate. Clients with an invalid certificate are
            always refused.
          type: boolean
        revokedFingerprints:
          description: Up to 1,024 SHA-256 fingerprints of client certificates that are refused.
          items:
            pattern: ^:*([0-9A-Fa-f]:*){64}$
            type: string
          type: array
        revokedSerials:
          description: >-
            Up to 1,024 hexadecimal serial numbers of client certificates that are refused,
            whichever of the filter's CAs has issued them.
          items:
            pattern: ^[0-9A-Fa-f:]+$
            type: string
          type: array
      required:
      - ca
      type: object
    RuleClientHeaders:
      additionalProperties: false
      description: The filter has no settings.
      properties: {}
      type: object
    RuleCompression:
      additionalProperties: false
      description: Compresses responses for clients that accept it.
      properties:
        codings:
          description: >-
            The codings to offer. Their order applies only if the client has no preference.
            The compression levels are fixed. Defaults to `["zstd", "br", "gzip"]`.
          items:
            enum:
            - zstd
            - br
            - gzip
            type: string
          minItems: 1
          type: array
        minSize:
          description: Responses known to be smaller than this are not compressed. Defaults to "1KiB".
          pattern: ^[0-9]+(B|KiB|MiB|GiB|TiB)$
          type: string
        types:
          description: >-
            Media types such as "text/css" or "text/*". Defaults to text, JSON, XML,
            JavaScript, SVG, fonts and WebAssembly.
          items:
            type: string
          minItems: 1
          type: array
      type: object
    RuleCondition:
      additionalProperties: false
      description: >-
        An alternative inside `not`. It has the same fields, except that `not` cannot
        be nested.
      properties:
        clientAddress:
          description: Networks or single addresses, one of which must contain the client address.
          items:
            type: string
          minItems: 1
          type: array
        headerText:
          description: >-
            Conditions on header values. A repeated header matches if any of its values
            does.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleTextMatch"
          minItems: 1
          type: array
        headers:
          additionalProperties:
            type: string
          description: >-
            Header names (case-insensitive) and their exact values. For a repeated header,
            the first value is compared.
          type: object
        hostRegex:
          description: A regular expression for the whole host, without its port.
          type: string
        methods:
          description: >-
            Methods in upper case. GET does not include HEAD, and CONNECT and TRACE are
            never forwarded. Defaults to any method.
          items:
            type: string
          minItems: 1
          type: array
        path:
          allOf:
          - $ref: "#/components/schemas/RulePathMatch"
          description: "A condition on the path: exactly one of `prefix`, `exact` and `regex`. Defaults to any path."
        peerAddress:
          description: >-
            Networks or single addresses, one of which must contain the connection's source
            address. Behind a CDN, that is the CDN's address; with the PROXY protocol, it is
            the address in the PROXY header.
          items:
            type: string
          minItems: 1
          type: array
        query:
          additionalProperties:
            type: string
          description: Query parameters with their exact values, percent-encoded as clients send them.
          type: object
        queryText:
          description: >-
            Conditions on decoded query parameter values. A repeated parameter matches if
            any of its values does.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleTextMatch"
          minItems: 1
          type: array
        scheme:
          anyOf:
          - enum:
            - http
            - https
          - pattern: ^([Hh][Tt][Tt][Pp]|[Hh][Tt][Tt][Pp][Ss])$
          description: >-
            The scheme that the client used, or that one of the `--trusted-proxies`
            reports. Defaults to either.
          type: string
      type: object
    RuleConnections:
      additionalProperties: false
      description: Settings for a rule's connections to its targets.
      properties:
        closeWithTarget:
          description: >-
            Closes TCP, passthrough and WebSocket connections when their target or its
            address fails its health check or is removed from the rule, and when the rule is
            deleted. It applies to connections that begin after you set it.
          type: boolean
        reuse:
          description: >-
            If false, each request uses a new connection, which suits servers that handle
            one connection at a time. Defaults to `true`.
          type: boolean
      type: object
    RuleCors:
      additionalProperties: false
      description: Cross-origin resource sharing (CORS), as defined by the Fetch standard.
      properties:
        credentials:
          description: >-
            Lets browsers send cookies and `Authorization`. Cannot be combined with the
            origin "*".
          type: boolean
        exposedHeaders:
          description: >-
            Response headers that pages may read in addition to the standard ones. Defaults
            to those that the target exposes.
          items:
            type: string
          minItems: 1
          type: array
        headers:
          description: >-
            The request headers that a preflight response allows. By default, all are
            allowed.
          items:
            type: string
          minItems: 1
          type: array
        maxAge:
          description: How long browsers may cache a preflight response.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        methods:
          description: The methods that a preflight response allows. By default, all are allowed.
          items:
            type: string
          minItems: 1
          type: array
        origins:
          description: "The allowed origins: \"*\", \"https://shop.example\" or \"https://*.shop.example\", where \"*.\" stands for one or more labels. Apps and browser extensions have schemes of their own, such as \"capacitor://localhost\"."
          items:
            type: string
          minItems: 1
          type: array
      required:
      - origins
      type: object
    RuleCounts:
      properties:
        active:
          minimum: 0
          type: integer
        notHere:
          minimum: 0
          type: integer
        rejected:
          minimum: 0
          type: integer
      required:
      - active
      - notHere
      - rejected
      type: object
    RuleDispatch:
      additionalProperties: false
      description: Which internal rule serves a request.
      properties:
        by:
          allOf:
          - $ref: "#/components/schemas/RuleDispatchKey"
          description: "The value that selects the rule: exactly one of `identity` and `header`. If it is missing or empty, the rule's own targets get the request, and a rule without targets refuses it."
        rules:
          additionalProperties:
            type: string
          description: >-
            Up to 1,024 values, each with the id of an internal rule. Values are compared
            exactly, and any other value is refused.
          type: object
      required:
      - by
      - rules
      type: object
    RuleDispatchKey:
      additionalProperties: false
      description: The value by which requests are dispatched. Requires exactly one field.
      oneOf:
      - required:
        - identity
      - required:
        - header
      properties:
        header:
          description: >-
            The value that the client sends in this header. If authentication can set the
            header, this works like `identity`.
          type: string
        identity:
          description: >-
            The value that authentication has set for this header. The client's own value
            is never used.
          type: string
      type: object
    RuleDrain:
      additionalProperties: false
      description: >-
        Drains a region. The rule's id must be "tradewind.drain." followed by the
        region.
      properties:
        message:
          description: The reason, which `tradewind status` and the dashboard show.
          type: string
        region:
          description: >-
            The region, matching the `--region` of its nodes. The rule's id must be
            "tradewind.drain." followed by the region in lower case, with "--" for "/".
          type: string
      required:
      - region
      type: object
    RuleEntry:
      description: One rule or site.
      properties:
        abandonedShare:
          type:
          - number
          - "null"
        action:
          type: string
        authDenials:
          description: >-
            Requests of `forwardAuth` that the rule's auth service denied with 401 or 403.
            Counted over the last minute.
          minimum: 0
          type: integer
        balanceChanges:
          description: |-
            The last changes in its load balancing, the oldest first. Present only when a single rule is
            requested.
          items:
            $ref: "#/components/schemas/BalanceChange"
          type: array
        connections:
          anyOf:
          - $ref: "#/components/schemas/PassedConnections"
          - type: "null"
          description: Present only while connections are being passed through.
        crossZoneBytes:
          description: >-
            Bytes that nodes exchanged with targets in other availability zones. Counted
            over the last minute.
          minimum: 0
          type: integer
        dispatches:
          description: >-
            Requests that the rule dispatched to an internal rule. Counted over the last
            minute.
          minimum: 0
          type: integer
        failedShare:
          type:
          - number
          - "null"
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        filters:
          description: |-
            All filters in the order in which they are applied. Present only when a single rule is
            requested.
          items:
            $ref: "#/components/schemas/FilterEntry"
          type:
          - array
          - "null"
        hedges:
          properties:
            lost:
              description: >-
                Late requests whose hedged copy was sent, but not used. Counted over the last
                minute.
              minimum: 0
              type: integer
            withheld:
              description: Late requests for which no hedged copy was sent. Counted over the last minute.
              minimum: 0
              type: integer
            won:
              description: >-
                Late requests whose client got the response to the hedged copy. Counted over
                the last minute.
              minimum: 0
              type: integer
          required:
          - lost
          - withheld
          - won
          type: object
        home:
          type:
          - string
          - "null"
        hosts:
          items:
            type: string
          type: array
        id:
          type: string
        internalFrom:
          description: >-
            The rules that may use the rule. Present only if it is internal, and it then
            has no hosts.
          items:
            type: string
          type: array
        internalRules:
          description: The first 20 internal rules to which the rule dispatches or replays requests.
          items:
            type: string
          type: array
        labels:
          items:
            $ref: "#/components/schemas/Label"
          type: array
        origins:
          description: Its regions and its worst nodes. Present only when a single rule is requested.
          items:
            $ref: "#/components/schemas/Origin"
          type: array
        overflows:
          description: >-
            Requests that went to a later priority or region step, because targets were at
            their capacity. Counted over the last minute.
          minimum: 0
          type: integer
        p50Ms:
          type:
          - number
          - "null"
        p99Ms:
          type:
          - number
          - "null"
        passes:
          description: "`tls` or `tcp` if the rule passes connections through. Its stats then count connections."
          type:
          - string
          - "null"
        paths:
          items:
            type: string
          type: array
        pool:
          anyOf:
          - $ref: "#/components/schemas/PoolEntry"
          - type: "null"
          description: The pool that the rule adds targets to.
        pools:
          description: The pools that the rule uses.
          items:
            $ref: "#/components/schemas/PoolEntry"
          type:
          - array
          - "null"
        ports:
          items:
            type: string
          type: array
        protection:
          items:
            $ref: "#/components/schemas/FilterEntry"
          type: array
        redirect:
          anyOf:
          - $ref: "#/components/schemas/RedirectEntry"
          - type: "null"
        refusedShare:
          type:
          - number
          - "null"
        rejectedShare:
          description: Present only for rules.
          type:
          - number
          - "null"
        replays:
          description: >-
            Requests that were resent because a target asked for a replay. Counted over the
            last minute.
          minimum: 0
          type: integer
        requestsPerSecond:
          type:
          - number
          - "null"
        retries:
          description: >-
            Attempts that followed a failed attempt of the same request. Counted over the
            last minute.
          minimum: 0
          type: integer
        rulesAffected:
          description: The number of rules that the site affects. Present only for sites.
          minimum: 0
          type:
          - integer
          - "null"
        sites:
          items:
            type: string
          type: array
        stalledFetches:
          description: >-
            Requests that got a stale response because the target's response or its body
            stalled. Counted over the last minute.
          minimum: 0
          type: integer
        targets:
          items:
            minimum: 0
            type: integer
          type: array
        tls:
          anyOf:
          - $ref: "#/components/schemas/Tls"
          - type: "null"
        trafficUnknown:
          description: >-
            True if none of the nodes reports its traffic, in which case zero values are
            not meaningful.
          type: boolean
        traits:
          description: >-
            What its unsuccessful requests have in common. Present only when a single rule
            is requested.
          items:
            $ref: "#/components/schemas/Trait"
          type: array
        version:
          minimum: 0
          type: integer
      required:
      - id
      - version
      - hosts
      - paths
      - action
      - targets
      - labels
      - sites
      - protection
      type: object
    RuleErrorPage:
      additionalProperties: false
      description: An error page for one or more statuses.
      oneOf:
      - required:
        - html
      - required:
        - file
      properties:
        file:
          description: >-
            A file that contains the page, used instead of `html`. Only for rule files; the
            path is relative to the rule file's directory.
          type: string
        html:
          description: >-
            Up to 64 KiB of HTML, which may be empty. `{status}`, `{reason}`, `{detail}`
            and `{requestId}` are substituted; all other braces are literal.
          type: string
        replaceTargets:
          description: >-
            Also replaces error responses from targets, keeping their `Cache-Control`. By
            default, only the node's own errors are replaced.
          type: boolean
        statuses:
          description: "The statuses of this page: numbers from 400 to 599, \"4xx\" or \"5xx\"."
          items:
            anyOf:
            - enum:
              - 4xx
              - 5xx
            - pattern: ^[45][0-9][0-9]$
              type: string
            - maximum: 599
              minimum: 400
              type: integer
            type:
            - string
            - integer
          minItems: 1
          type: array
      required:
      - statuses
      type: object
    RuleErrors:
      additionalProperties: false
      description: Custom error pages.
      properties:
        pages:
          description: Up to 64 pages. The first one that lists the status is used.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleErrorPage"
          minItems: 1
          type: array
      required:
      - pages
      type: object
    RuleFilter:
      additionalProperties: false
      description: One filter. Set exactly one field, plus an optional `when`.
      oneOf:
      - required:
        - access
      - required:
        - redirect
      - required:
        - cors
      - required:
        - rateLimit
      - required:
        - clientCertificate
      - required:
        - basicAuth
      - required:
        - forwardAuth
      - required:
        - jwt
      - required:
        - tenant
      - required:
        - dispatch
      - required:
        - replay
      - required:
        - rewrite
      - required:
        - abort
      - required:
        - clientHeaders
      - required:
        - requestHeaders
      - required:
        - groupHeaders
      - required:
        - mirror
      - required:
        - cache
      - required:
        - targetTls
      - required:
        - passthrough
      - required:
        - tcp
      - required:
        - responseHeaders
      - required:
        - errors
      - required:
        - compression
      - required:
        - accessLog
      properties:
        abort:
          allOf:
          - $ref: "#/components/schemas/RuleAbort"
          description: Fails a share of the requests with a 500.
        access:
          allOf:
          - $ref: "#/components/schemas/RuleAccess"
          description: Allows or denies requests, for example by client address.
        accessLog:
          allOf:
          - $ref: "#/components/schemas/RuleAccessLog"
          description: Excludes requests from the access log.
        basicAuth:
          allOf:
          - $ref: "#/components/schemas/RuleBasicAuth"
          description: "Basic authentication: requires a user name and password."
        cache:
          allOf:
          - $ref: "#/components/schemas/RuleCache"
          description: >-
            Caches shareable responses and serves later requests from the cache. Use `{}`
            for the defaults.
        clientCertificate:
          allOf:
          - $ref: "#/components/schemas/RuleClientCertificate"
          description: Requires a client certificate (mutual TLS).
        clientHeaders:
          allOf:
          - $ref: "#/components/schemas/RuleClientHeaders"
          description: >-
            Sends the client's address in `X-Real-IP`, and the port that it used in
            `X-Forwarded-Port`.
        compression:
          allOf:
          - $ref: "#/components/schemas/RuleCompression"
          description: Compresses responses for clients that accept it. Use `{}` for the defaults.
        cors:
          allOf:
          - $ref: "#/components/schemas/RuleCors"
          description: "Cross-origin resource sharing (CORS): lets pages from other origins use the responses."
        dispatch:
          allOf:
          - $ref: "#/components/schemas/RuleDispatch"
          description: >-
            Sends each request to the internal rule that a header or the client's identity
            selects, such as the cell of a tenant.
        errors:
          allOf:
          - $ref: "#/components/schemas/RuleErrors"
          description: Replaces error responses with custom pages.
        forwardAuth:
          allOf:
          - $ref: "#/components/schemas/RuleForwardAuth"
          description: "Forward authentication: an auth service allows or denies each request."
        groupHeaders:
          allOf:
          - $ref: "#/components/schemas/RuleGroupHeaders"
          description: Edits the headers that the targets of one group or pool receive.
        jwt:
          allOf:
          - $ref: "#/components/schemas/RuleJwt"
          description: Requires a signed token (JWT).
        mirror:
          allOf:
          - $ref: "#/components/schemas/RuleMirror"
          description: Mirrors requests to the targets of another rule, and discards their responses.
        passthrough:
          allOf:
          - $ref: "#/components/schemas/RulePassthrough"
          description: >-
            Passes TLS connections for the rule's hosts to its targets without decrypting
            them.
        rateLimit:
          allOf:
          - $ref: "#/components/schemas/RuleRateLimit"
          description: >-
            Limits each client's request rate or concurrent requests. Excess requests get a
            429.
        redirect:
          allOf:
          - $ref: "#/components/schemas/RuleRedirect"
          description: >-
            Redirects clients before the rule responds. It is ignored if it would lead to
            the requested URL.
        replay:
          allOf:
          - $ref: "#/components/schemas/RuleReplay"
          description: >-
            Lets a target respond with a header that makes the node resend the request
            elsewhere, such as to the primary region.
        requestHeaders:
          allOf:
          - $ref: "#/components/schemas/RuleHeaderEdits"
          description: Edits the headers that the target receives.
        responseHeaders:
          allOf:
          - $ref: "#/components/schemas/RuleHeaderEdits"
          description: Edits the headers that the client receives.
        rewrite:
          allOf:
          - $ref: "#/components/schemas/RuleRewrite"
          description: Changes the path or the host that the target receives.
        targetTls:
          allOf:
          - $ref: "#/components/schemas/RuleTargetTls"
          description: Sets which certificates are trusted for this rule's `https://` targets.
        tcp:
          allOf:
          - $ref: "#/components/schemas/RuleTcp"
          description: Forwards TCP connections to the targets, regardless of protocol.
        tenant:
          allOf:
          - $ref: "#/components/schemas/RuleTenant"
          description: Names the tenant of each request, for logs, traces and `tradewind top`.
        when:
          description: >-
            Applies the filter only to requests that match one of these alternatives.
            Defaults to all requests.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleAlternative"
          minItems: 1
          type: array
      type: object
    RuleFixedHeader:
      additionalProperties: false
      description: A header name and one value.
      properties:
        name:
          description: The name of the header (case-insensitive).
          type: string
        value:
          description: A literal value.
          type: string
      required:
      - name
      - value
      type: object
    RuleForwardAuth:
      additionalProperties: false
      description: An auth service allows or denies each request.
      properties:
        copyCookies:
          description: >-
            The cookies to pass to the client if the auth service sets them when it
            approves a request. Defaults to all cookies.
          items:
            type: string
          minItems: 1
          type: array
        copyHeaders:
          description: >-
            Headers to copy from the auth service's 2xx response to the request for the
            target. Client headers with these names are removed.
          items:
            type: string
          type: array
        path:
          description: The path that is requested from the auth service.
          pattern: ^/
          type: string
        remember:
          description: >-
            How long an approval is cached for requests with the same method, URL, client
            address and headers, at most "5m". By default, every request is checked.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        rememberBy:
          allOf:
          - $ref: "#/components/schemas/RuleRememberBy"
          description: >-
            Reuses a cached approval for all paths of the host if the credentials are the
            same. Requires `remember`, and at least one of `cookies` and `headers`. Only use
            this if the auth service grants a user either all paths or none.
        rule:
          description: >-
            The id of the rule whose targets are the auth service. That rule's timeouts,
            retries and health checks apply.
          pattern: ^[a-z0-9]([-a-z0-9._]{0,126}[a-z0-9])?$
          type: string
        signInUrl:
          description: >-
            The URL or path to redirect the client to if the auth service responds with
            401. It can contain `{scheme}` and `{host}`, and its query can also contain `{url}`,
            `{uri}`, `{path}` and `{method}`.
          pattern: ^(/|(https?|\{scheme\})://)
          type: string
      required:
      - rule
      - path
      type: object
    RuleGroupHeaders:
      additionalProperties: false
      description: Request header edits for some of a rule's targets.
      oneOf:
      - required:
        - group
      - required:
        - pool
      properties:
        add:
          description: Headers to add, keeping any existing values.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleHeader"
          type: array
        group:
          description: The `group` of the targets that receive the edited headers.
          type: string
        pool:
          description: The pool that the targets come from. Use instead of `group`.
          pattern: ^[a-z0-9]([-a-z0-9._/]{0,251}[a-z0-9])?$
          type: string
        remove:
          description: The names of headers to remove.
          items:
            type: string
          type: array
        set:
          description: Headers to set, replacing any existing values.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleHeader"
          type: array
      type: object
    RuleGrpcHealth:
      additionalProperties: false
      description: The gRPC service to check.
      properties:
        service:
          description: A full service name. Defaults to the server as a whole.
          type: string
      type: object
    RuleHashKey:
      additionalProperties: false
      description: The key for the hash policy; set exactly one field.
      oneOf:
      - required:
        - header
      - required:
        - cookie
      - required:
        - clientIp
      properties:
        clientIp:
          const: true
          description: Hashes the client address.
          type: boolean
        cookie:
          description: Hashes the value of this cookie of your application. The proxy does not set it.
          type: string
        header:
          description: >-
            Hashes the value of this header. If authentication sets the header, that value
            is used.
          type: string
      type: object
    RuleHeader:
      additionalProperties: false
      description: A header name and one value.
      oneOf:
      - required:
        - value
      - required:
        - template
      properties:
        name:
          description: The name of the header (case-insensitive).
          type: string
        template:
          description: >-
            A template to use instead of `value`, only in filters. It can contain captured
            groups, and the request's `{clientAddress}`, `{host}`, `{scheme}`, `{method}`,
            `{path}`, `{query}`, `{header.NAME}` or `{query.NAME}`. Use `{{` for a literal
            brace.
          type: string
        value:
          description: A literal value.
          type: string
      required:
      - name
      type: object
    RuleHeaderEdits:
      additionalProperties: false
      description: Header edits, applied in the order remove, set, add.
      properties:
        add:
          description: Headers to add, keeping any existing values.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleHeader"
          type: array
        remove:
          description: The names of headers to remove.
          items:
            type: string
          type: array
        security:
          description: "Only in `responseHeaders`: adds `Strict-Transport-Security` (one year, over TLS only), `X-Content-Type-Options`, `X-Frame-Options: SAMEORIGIN` and `Referrer-Policy`, unless the response already has them."
          type: boolean
        set:
          description: Headers to set, replacing any existing values.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleHeader"
          type: array
      type: object
    RuleHealth:
      additionalProperties: false
      description: How the health of targets is determined.
      if:
        required:
        - standby
      properties:
        active:
          allOf:
          - $ref: "#/components/schemas/RuleActiveHealth"
          description: >-
            Active health checks for every target. Set exactly one of `path`, `grpc` and
            `tcp`. By default, there are no checks.
        outlier:
          allOf:
          - $ref: "#/components/schemas/RuleOutlier"
          description: >-
            Passive health checks, which eject targets that fail client requests. They are
            on by default.
        standby:
          allOf:
          - $ref: "#/components/schemas/RuleActiveHealth"
          description: >-
            The health check to use instead of `active` for targets with a `priority` above
            0.
      then:
        required:
        - active
      type: object
    RuleInternal:
      additionalProperties: false
      description: The settings of an internal rule.
      properties:
        from:
          description: >-
            The ids of 1 to 1,024 rules and sites whose filters may send requests to this
            rule.
          items:
            pattern: ^[a-z0-9]([-a-z0-9._]{0,126}[a-z0-9])?$
            type: string
          minItems: 1
          type: array
      required:
      - from
      type: object
    RuleJwt:
      additionalProperties: false
      description: Requires a signed token (RFC 7519). Set exactly one of keysUrl and keysFile.
      oneOf:
      - required:
        - keysUrl
      - required:
        - keysFile
      properties:
        anyIssuer:
          description: >-
            Accepts tokens from every issuer that signs with these keys, such as all
            tenants of a provider. Use instead of `issuer` and `issuers`.
          type: boolean
        audience:
          description: >-
            The `aud` claim must contain one of these values. Without this or `claims.aud`,
            only tokens that have no `aud` are accepted.
          items:
            type: string
          minItems: 1
          type: array
        claims:
          additionalProperties:
            type: string
          description: >-
            Other claims that the token must have. Each claim must equal the value, or be a
            list that contains it. `scope` and `scp` must contain every listed word. A name
            with dots, such as `realm_access.roles`, also matches a nested claim.
          type: object
        copyClaims:
          additionalProperties:
            type: string
          description: Claims to forward to the target, mapped to header names.
          type: object
        issuer:
          description: >-
            The required value of the `iss` claim. `keysUrl` requires this, `issuers` or
            `anyIssuer`. With `keysFile`, it defaults to any issuer.
          type: string
        issuers:
          description: Accepted values of the `iss` claim, instead of or in addition to `issuer`.
          items:
            type: string
          type: array
        keysFile:
          description: A JWKS file in the `logins` directory under each node's `--data`.
          type: string
        keysUrl:
          description: The URL of the issuer's keys (JWKS, RFC 7517). Set either this or `keysFile`.
          type: string
        tokenCookie:
          description: >-
            The cookie that contains the token. A token in `tokenHeader` takes precedence.
            Give the cookie a `SameSite` attribute to prevent cross-site requests.
          type: string
        tokenHeader:
          description: "The header that contains the token. If neither this nor `tokenCookie` is set, the node reads `Authorization: Bearer`."
          type: string
      type: object
    RuleLimits:
      additionalProperties: false
      description: Limits that refuse requests before they consume resources.
      properties:
        maxInFlight:
          description: >-
            The maximum number of concurrent requests for this rule on each node. Excess
            requests get a 503 with `Retry-After`.
          maximum: 4294967295
          minimum: 1
          type: integer
        maxRequestBody:
          description: >-
            Larger request bodies get a 413. The node's `--max-request-body` applies as
            well.
          pattern: ^[0-9]+(B|KiB|MiB|GiB|TiB)$
          type: string
        queue:
          description: >-
            How long a request may wait at the node while the targets are at their
            `capacity`. The tenant with the fewest open requests goes next. By default, requests do
            not wait.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
      type: object
    RuleMatch:
      additionalProperties: false
      description: Which requests a rule handles.
      properties:
        any:
          description: >-
            Alternatives, at least one of which must match. All conditions within an
            alternative must hold. Defaults to all requests.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleAlternative"
          minItems: 1
          type: array
        hosts:
          description: >-
            Host names without a port. A leading "*." stands for one or more labels, so
            "*.example.com" does not match "example.com". Write international names as "xn--…",
            and IPv6 addresses in brackets. Defaults to any host.
          items:
            type: string
          minItems: 1
          type: array
        ports:
          description: >-
            The names of ports that nodes open with `--port`; "default" means `--listen`
            and `--listen-tls`. If omitted, a rule applies to "default", and a site or
            maintenance rule applies to every port.
          items:
            pattern: ^[a-z][-a-z0-9]{0,62}$
            type: string
          minItems: 1
          type: array
      type: object
    RuleMirror:
      additionalProperties: false
      description: Mirrors requests to another rule's targets.
      properties:
        maxBody:
          description: Requests with a larger body are not mirrored. Defaults to "1MiB".
          pattern: ^[0-9]+(B|KiB|MiB|GiB|TiB)$
          type: string
        omitBody:
          description: Sends mirrored requests without a body.
          type: boolean
        percent:
          description: The percentage of requests to mirror. Defaults to "100%".
          pattern: ^[0-9]{1,3}(\.[0-9]{1,2})?%$
          type: string
        rule:
          description: >-
            The id of the rule whose targets receive the copies. A limited token must be
            allowed to change that rule.
          pattern: ^[a-z0-9]([-a-z0-9._]{0,126}[a-z0-9])?$
          type: string
      required:
      - rule
      type: object
    RuleNodeSelector:
      additionalProperties: false
      description: The nodes on which a rule is active; empty means all nodes.
      properties:
        labels:
          additionalProperties:
            type: string
          description: >-
            The node must have all of these labels, as in `--label tier=edge`. Case is
            ignored.
          type: object
        regions:
          description: The node's `--region` must be one of these. Case is ignored.
          items:
            type: string
          minItems: 1
          type: array
      type: object
    RuleOutlier:
      additionalProperties: false
      description: Outlier detection, based on the responses to real requests.
      properties:
        consecutive:
          description: The number of consecutive failures that eject a target. Defaults to `5`.
          maximum: 1000
          minimum: 1
          type: integer
        ejectFor:
          description: The maximum ejection time. Defaults to "30s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        maxEjected:
          description: >-
            The share of a target group that may be ejected at the same time. One target
            can always be ejected, but "0%" turns ejection off. Defaults to "50%".
          pattern: ^[0-9]{1,3}(\.[0-9]{1,2})?%$
          type: string
      type: object
    RulePassthrough:
      additionalProperties: false
      description: TLS passthrough by server name (SNI). Requires match.hosts and https:// targets.
      properties:
        proxyProtocol:
          description: >-
            Sends a PROXY protocol version 2 header at the start of each connection to a
            target.
          type: boolean
        startTls:
          description: >-
            With "postgres", the node also accepts PostgreSQL clients, which ask for TLS
            before their handshake.
          enum:
          - postgres
          type: string
      type: object
    RulePathMatch:
      additionalProperties: false
      description: >-
        A condition on the path; set exactly one field. Before matching, the query,
        unnecessary percent-encoding and "." segments are removed; targets receive the
        original path. A request is refused if its path has a ".." segment in any encoding
        ("%2e%2e", "..%2F"), or a "." next to an encoded slash.
      oneOf:
      - required:
        - prefix
      - required:
        - exact
      - required:
        - regex
      properties:
        exact:
          description: Matches the whole path; "/login/" and "/login" are different paths.
          pattern: ^/
          type: string
        prefix:
          description: "Matches whole segments: \"/api\" matches \"/api\" and \"/api/x\", but not \"/apix\"."
          pattern: ^/
          type: string
        regex:
          description: >-
            A regular expression for the whole path, without look-around or
            back-references. `\w`, `\d` and `\s` match only ASCII.
          type: string
      type: object
    RulePool:
      additionalProperties: false
      description: The pool that a rule adds its targets to.
      properties:
        name:
          description: "The name by which rules refer to the pool: 1 to 253 characters from a-z, 0-9 and, except at the ends, \"-\", \"_\", \".\" and \"/\". Any number of rules may add targets to the same pool."
          pattern: ^[a-z0-9]([-a-z0-9._/]{0,251}[a-z0-9])?$
          type: string
      required:
      - name
      type: object
    RuleRateLimit:
      additionalProperties: false
      description: Limits each client's request rate or concurrent requests.
      oneOf:
      - required:
        - rate
      - required:
        - inFlight
      properties:
        burst:
          description: How many requests are allowed in a burst. Defaults to the number in `rate`.
          maximum: 1000000
          minimum: 1
          type: integer
        dryRun:
          description: >-
            Does not refuse any requests; `tradewind top` and the dashboard show what would
            be refused.
          type: boolean
        inFlight:
          description: >-
            The maximum number of concurrent requests per client on each node. A request
            counts until its response or its tunnel ends.
          maximum: 1000000
          minimum: 1
          type: integer
        key:
          allOf:
          - $ref: "#/components/schemas/RuleRateLimitKey"
          description: "What identifies a client: exactly one of `header`, `cookie`, `template` and `identity`. Requests without a key are counted by their IPv4 address or IPv6 /64."
        onlyFor:
          additionalProperties:
            type: string
          description: >-
            Applies the limit only if each of these headers, as authentication has set it,
            has this value among its items or has no items. Requires `key.identity`.
          type: object
        rate:
          description: >-
            The sustained rate per client, such as "10/s", "100/min", "1000/h" or
            "5000/day". Set either this or `inFlight`.
          pattern: ^\s*\+?[0-9]+\s*/\s*(s|min|h|day)\s*$
          type: string
        scope:
          description: >-
            With "node", each node allows the full rate. With "fleet", all nodes share it.
            Defaults to "node".
          enum:
          - node
          - fleet
          type: string
      type: object
    RuleRateLimitKey:
      additionalProperties: false
      description: >-
        The key by which requests are counted; set exactly one field. A request without
        the header or cookie is counted by its client address.
      oneOf:
      - required:
        - header
      - required:
        - cookie
      - required:
        - template
      - required:
        - identity
      properties:
        cookie:
          description: The value of this cookie.
          type: string
        header:
          description: The value of this header.
          type: string
        identity:
          description: >-
            The value that authentication has set for this header, such as a claim in
            `jwt.copyClaims`. The client's own value is never used. Such a limit runs after
            authentication.
          type: string
        template:
          description: >-
            A template with `{clientAddress}`, `{host}`, `{scheme}`, `{method}`, `{path}`,
            `{query}`, `{header.NAME}`, `{query.NAME}` or captured groups.
          type: string
      type: object
    RuleReady:
      additionalProperties: false
      description: >-
        What a node needs to be ready, in addition to being in service. Use {} if
        nothing else is required.
      properties:
        rules:
          description: "The ids of up to 16 rules. The node is ready only if each of them has a target that passes its `health.active` check. With `ready: {}`, targets do not matter."
          items:
            pattern: ^[a-z0-9]([-a-z0-9._]{0,126}[a-z0-9])?$
            type: string
          type: array
      type: object
    RuleRedirect:
      additionalProperties: false
      description: >-
        Redirects the client. Parts that are not set are taken from the request. A
        request that would be redirected to its own URL falls through to the next matching
        rule.
      minProperties: 1
      properties:
        host:
          description: The new host, optionally with a port. Defaults to the host of the request.
          type: string
        hostTemplate:
          description: "A template to use instead of `host`. It can contain `{host}` and values captured by the rule's conditions: `{subdomain}` for the part matched by \"*.\", and the named groups of `regex` and `hostRegex`."
          type: string
        keepPort:
          const: true
          description: >-
            Keeps the port of the request, even if the scheme or host changes. Use instead
            of `port`.
          type: boolean
        path:
          description: "Replaces the path. The request's query is kept unless this value has its own: \"/new?\" drops it."
          pattern: ^/
          type: string
        pathTemplate:
          description: >-
            A template to use instead of `path`. It can contain request values, such as
            `{path}`, and captured groups. The query is kept unless the template has one.
          type: string
        port:
          description: >-
            The new port. Defaults to the port of the request, or to the scheme's default
            port if the scheme or host changes.
          maximum: 65535
          minimum: 1
          type: integer
        prefix:
          description: >-
            Replaces the matched prefix. Requires a `path.prefix` in every alternative of
            `match.any`, and cannot be combined with `path`.
          pattern: ^/
          type: string
        scheme:
          anyOf:
          - enum:
            - http
            - https
          - pattern: ^([Hh][Tt][Tt][Pp]|[Hh][Tt][Tt][Pp][Ss])$
          description: The new scheme. Defaults to the scheme of the request.
          type: string
        status:
          description: >-
            The status of the redirect. 301 and 308 are permanent; 307 and 308 preserve the
            method and body. Defaults to 302 for GET and HEAD, and to 307 for other methods.
          enum:
          - 301
          - 302
          - 303
          - 307
          - 308
          maximum: 4294967295
          minimum: 0
          type: integer
      type: object
    RuleRegionPreference:
      additionalProperties: false
      description: The regions that some nodes use, in order of preference.
      properties:
        from:
          description: The regions of the nodes that this entry applies to. Defaults to all nodes.
          items:
            type: string
          minItems: 1
          type: array
        use:
          description: >-
            Up to four steps in order of preference, each a list of regions, "own" or
            "any", as in `[[own], [any]]`. These nodes never use a target that is not in any step.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleRegionStep"
          minItems: 1
          type: array
      required:
      - use
      type: object
    RuleRegionStep:
      additionalProperties: false
      description: >-
        Names of regions, "own" or "any". This is protobuf's JSON form of a step, which
        is otherwise a plain list.
      items:
        type: string
      minItems: 1
      properties:
        regions:
          description: >-
            Names of regions, "own" or "any". This is protobuf's JSON form of a step, which
            is otherwise a plain list.
          items:
            type: string
          minItems: 1
          type: array
      required:
      - regions
      type:
      - array
      - object
    RuleRememberBy:
      additionalProperties: false
      anyOf:
      - required:
        - cookies
      - required:
        - headers
      description: >-
        The credentials that the auth service bases its decision on. Requires
        identityHeader, and at least one of cookies and headers.
      properties:
        cookies:
          description: The cookies that hold credentials.
          items:
            type: string
          type: array
        headers:
          description: The request headers that hold credentials.
          items:
            type: string
          type: array
        identityHeader:
          description: >-
            The header in which the auth service returns the user. An approval without it,
            such as one for a public page, is only reused for identical requests.
          type: string
      required:
      - identityHeader
      type: object
    RuleReplay:
      additionalProperties: false
      description: How targets ask for a replay, and where they may send requests.
      properties:
        header:
          description: >-
            The response header that asks for a replay. It cannot begin with "tradewind-".
            Defaults to "proxy-replay".
          type: string
        rules:
          additionalProperties:
            type: string
          description: >-
            Up to 1,024 names for `region=` and `app=` in that header, each with the id of
            an internal rule. Without such a name, `instance=` and `prefer_instance=` refer
            to this rule's own targets.
          type: object
      type: object
    RuleRespond:
      additionalProperties: false
      description: A fixed response.
      properties:
        body:
          description: >-
            The body, at most 64 KiB. Its type is `text/plain; charset=utf-8` unless
            `headers` has a `Content-Type`.
          type: string
        headers:
          description: >-
            Headers of the response, with fixed values. For templates, use the
            `responseHeaders` filter.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleFixedHeader"
          type: array
        status:
          description: The status of the response. Defaults to 200, or to 503 in `maintenance`.
          maximum: 599
          minimum: 200
          type: integer
      type: object
    RuleRetry:
      additionalProperties: false
      description: >-
        When to retry a failed attempt. A request that an HTTP/2 target did not
        process, because it closed the connection or refused the stream, is always resent, up to
        three times.
      properties:
        attempts:
          description: >-
            The total number of attempts; 1 turns retries off. The default is 2, and also
            lets a request that no target has received try up to six targets. Retrying a
            request after a reused connection broke counts as an attempt, unless nothing was sent.
          maximum: 10
          minimum: 1
          type: integer
        budget:
          allOf:
          - $ref: "#/components/schemas/RuleRetryBudget"
          description: >-
            Limits the rule's retries at each node. When the budget is used up, the client
            gets the response of the failed attempt.
        grpcStatuses:
          description: >-
            The statuses on which to retry a gRPC call. Setting this declares all of the
            rule's calls safe to retry.
          items:
            anyOf:
            - enum:
              - CANCELLED
              - UNKNOWN
              - INVALID_ARGUMENT
              - DEADLINE_EXCEEDED
              - NOT_FOUND
              - ALREADY_EXISTS
              - PERMISSION_DENIED
              - RESOURCE_EXHAUSTED
              - FAILED_PRECONDITION
              - ABORTED
              - OUT_OF_RANGE
              - UNIMPLEMENTED
              - INTERNAL
              - UNAVAILABLE
              - DATA_LOSS
              - UNAUTHENTICATED
            - pattern: >-
                ^([Cc][Aa][Nn][Cc][Ee][Ll][Ll][Ee][Dd]|[Uu][Nn][Kk][Nn][Oo][Ww][Nn]|[Ii][Nn][Vv][Aa][Ll][Ii][Dd][-_][Aa][Rr][Gg][Uu][Mm][Ee][Nn][Tt]|[Dd][Ee][Aa][Dd][Ll][Ii][Nn][Ee][-_][Ee][Xx][Cc][Ee][Ee][Dd][Ee][Dd]|[Nn][Oo][Tt][-_][Ff][Oo][Uu][Nn][Dd]|[Aa][Ll][Rr][Ee][Aa][Dd][Yy][-_][Ee][Xx][Ii][Ss][Tt][Ss]|[Pp][Ee][Rr][Mm][Ii][Ss][Ss][Ii][Oo][Nn][-_][Dd][Ee][Nn][Ii][Ee][Dd]|[Rr][Ee][Ss][Oo][Uu][Rr][Cc][Ee][-_][Ee][Xx][Hh][Aa][Uu][Ss][Tt][Ee][Dd]|[Ff][Aa][Ii][Ll][Ee][Dd][-_][Pp][Rr][Ee][Cc][Oo][Nn][Dd][Ii][Tt][Ii][Oo][Nn]|[Aa][Bb][Oo][Rr][Tt][Ee][Dd]|[Oo][Uu][Tt][-_][Oo][Ff][-_][Rr][Aa][Nn][Gg][Ee]|[Uu][Nn][Ii][Mm][Pp][Ll][Ee][Mm][Ee][Nn][Tt][Ee][Dd]|[Ii][Nn][Tt][Ee][Rr][Nn][Aa][Ll]|[Uu][Nn][Aa][Vv][Aa][Ii][Ll][Aa][Bb][Ll][Ee]|[Dd][Aa][Tt][Aa][-_][Ll][Oo][Ss][Ss]|[Uu][Nn][Aa][Uu][Tt][Hh][Ee][Nn][Tt][Ii][Cc][Aa][Tt][Ee][Dd])$
            type: string
          minItems: 1
          type: array
        hedge:
          description: >-
            Sends a copy of a GET or HEAD without a body to a second target if the response
            is unusually late, and uses the first good response. Defaults to `false`.
          type: boolean
        methods:
          description: >-
            Additional methods that are safe to retry even if a target may already have
            processed the request, such as POST for a search API.
          items:
            type: string
          minItems: 1
          type: array
        "on":
          description: "The failures to retry: \"connect_failure\", \"refused_stream\" or a status from 400 to 599. Your list replaces the default, which retries connection failures, and a GET, HEAD or OPTIONS without a body whose connection closes before any response."
          items:
            anyOf:
            - enum:
              - connect_failure
              - refused_stream
            - pattern: ^[45][0-9][0-9]$
              type: string
            - maximum: 599
              minimum: 400
              type: integer
            type:
            - string
            - integer
          minItems: 1
          type: array
      type: object
    RuleRetryBudget:
      additionalProperties: false
      description: Limits how much of the load can be retries.
      properties:
        minPerSecond:
          description: >-
            Retries per second that are allowed in addition to `percent`. They cannot be
            used for timeouts while most attempts are failing. Defaults to `10`.
          maximum: 1000000
          minimum: 0
          type: integer
        percent:
          description: >-
            The allowed retries, as a share of the successful requests in the window.
            Defaults to "20%".
          pattern: ^[0-9]{1,3}(\.[0-9]{1,2})?%$
          type: string
        window:
          description: The time over which requests are counted. Defaults to "10s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
      type: object
    RuleRewrite:
      additionalProperties: false
      description: >-
        Rewrites the request that the target receives. path and prefix are mutually
        exclusive.
      minProperties: 1
      properties:
        host:
          description: The `Host` header that the target receives, optionally with a port.
          type: string
        hostTemplate:
          description: >-
            A template to use instead of `host`. It can contain `{host}` and captured
            groups.
          type: string
        mapPaths:
          description: >-
            Restores the original prefix in cookie paths, and in the URLs of `Location`,
            `Content-Location` and `Refresh`. Use it for applications that ignore
            `X-Forwarded-Prefix`.
          type: boolean
        path:
          description: Replaces the path and keeps the query.
          pattern: ^/
          type: string
        pathTemplate:
          description: >-
            A template to use instead of `path`. It can contain request values, such as
            `{path}`, and captured groups. The query is kept unless the template has one.
          type: string
        prefix:
          description: >-
            Replaces the matched prefix; "/" removes it. Requires a `path.prefix` in every
            alternative of `match.any`. The rest of the path is unchanged, and the target
            receives the original prefix in `X-Forwarded-Prefix`.
          pattern: ^/
          type: string
      type: object
    RuleData:
      additionalProperties: false
      description: Everything about a rule except its id and its version.
      else:
        else:
          oneOf:
          - required:
            - targets
          - required:
            - redirect
          - required:
            - respond
          - required:
            - maintenance
          - required:
            - site
          - required:
            - ready
          - required:
            - drain
        if:
          not:
            anyOf:
            - required:
              - targets
            - required:
              - redirect
            - required:
              - respond
            - required:
              - maintenance
            - required:
              - site
            - required:
              - ready
            - required:
              - drain
          required:
          - filters
        properties:
          targets:
            minItems: 1
        then:
          properties:
            filters:
              contains:
                required:
                - dispatch
      if:
        required:
        - pool
      properties:
        balance:
          allOf:
          - $ref: "#/components/schemas/RuleBalance"
          description: How a target is chosen. Defaults to balancing by latency.
        buffering:
          allOf:
          - $ref: "#/components/schemas/RuleBuffering"
          description: How much of a body to buffer, so that slow clients do not tie up targets.
        connections:
          allOf:
          - $ref: "#/components/schemas/RuleConnections"
          description: When connections to targets are reused and closed.
        drain:
          allOf:
          - $ref: "#/components/schemas/RuleDrain"
          description: "Takes a region out of service: its `ready` rules respond with 503. `tradewind drain --region` creates this rule."
        filters:
          description: >-
            Filters that check or modify requests and responses. Each entry has one filter
            and an optional `when`. The kinds of filters run in a fixed order, regardless of
            the order of the entries.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleFilter"
          type: array
        health:
          allOf:
          - $ref: "#/components/schemas/RuleHealth"
          description: Health checks, and the ejection of targets that fail.
        home:
          description: >-
            The rule's home region. Nodes in this region prefer this rule to rules with the
            same host and a different `home`.
          type: string
        hostHeader:
          description: >-
            The `Host` header that targets receive. "client" forwards the client's value.
            "target" sends each target its own name, as hosting platforms require. Defaults to
            "client".
          enum:
          - client
          - target
          type: string
        internal:
          allOf:
          - $ref: "#/components/schemas/RuleInternal"
          description: "Makes the rule internal: it has no `match`, and gets requests only from other rules, through `dispatch`, `replay`, `mirror` or `forwardAuth`."
        limits:
          allOf:
          - $ref: "#/components/schemas/RuleLimits"
          description: Limits on concurrent requests and on the size of request bodies.
        maintenance:
          allOf:
          - $ref: "#/components/schemas/RuleRespond"
          description: >-
            A fixed response that takes precedence over all other rules for its hosts,
            except `ready` rules. Its status is 503 unless you set another.
        match:
          allOf:
          - $ref: "#/components/schemas/RuleMatch"
          description: Which requests the rule handles. Defaults to all requests.
        nodes:
          allOf:
          - $ref: "#/components/schemas/RuleNodeSelector"
          description: The nodes on which the rule is active. Defaults to all nodes.
        notify:
          description: >-
            If false, failures of this rule and its targets never trigger notifications or
            alerts, which suits staging and preview environments. Only for rules with
            targets. Defaults to `true`.
          type: boolean
        pool:
          allOf:
          - $ref: "#/components/schemas/RulePool"
          description: >-
            Adds the rule's targets to a pool that other rules can use. The rule does not
            handle requests itself.
        ready:
          allOf:
          - $ref: "#/components/schemas/RuleReady"
          description: "Responds to health checks from DNS providers, load balancers and BGP speakers: 200 while this node should receive traffic, and 503 otherwise. It takes precedence over all other rules."
        redirect:
          allOf:
          - $ref: "#/components/schemas/RuleRedirect"
          description: >-
            Redirects the client to another URL. Parts that are not set are taken from the
            request.
        respond:
          allOf:
          - $ref: "#/components/schemas/RuleRespond"
          description: A fixed response, with the status 200 unless you set another.
        retry:
          allOf:
          - $ref: "#/components/schemas/RuleRetry"
          description: When to retry a failed attempt.
        site:
          allOf:
          - $ref: "#/components/schemas/RuleSite"
          description: "With `site: {}`, the rule is a site. A site does not handle requests itself: its `filters`, `limits`, `timeouts` and `retry` apply to every request for its `match.hosts`, whichever rule handles it."
        targets:
          description: >-
            The servers that requests are forwarded to. A rule with `dispatch` may omit
            them.
          items:
            allOf:
            - $ref: "#/components/schemas/RuleTarget"
          type: array
        timeouts:
          allOf:
          - $ref: "#/components/schemas/RuleTimeouts"
          description: >-
            Timeouts for one request; "0s" means no limit. The first timeout to expire
            applies.
        waitForTarget:
          description: >-
            How long a request waits if no target accepts connections or passes its health
            check. By default, the request fails immediately.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
      then:
        propertyNames:
          enum:
          - pool
          - targets
      type: object
    RuleSite:
      additionalProperties: false
      description: Marks a rule as a site. The site's settings go next to this key, not inside it.
      properties: {}
      type: object
    RuleSticky:
      additionalProperties: false
      description: The cookie that keeps a client on one target.
      properties:
        cookie:
          description: The name of the cookie.
          type: string
        maxAge:
          description: >-
            How long the cookie lasts without a request, at most "24h". It is renewed while
            the client is active. By default, it lasts until the browser is closed.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        path:
          description: The cookie's `Path` attribute. Defaults to "/".
          pattern: ^/
          type: string
        sameSite:
          anyOf:
          - enum:
            - lax
            - strict
            - none
          - pattern: ^([Ll][Aa][Xx]|[Ss][Tt][Rr][Ii][Cc][Tt]|[Nn][Oo][Nn][Ee])$
          description: The cookie's `SameSite` attribute. Defaults to "lax".
          type: string
      required:
      - cookie
      type: object
    RuleTarget:
      additionalProperties: false
      description: An upstream address.
      if:
        type: object
      pattern: ^([Hh][Tt][Tt][Pp][Ss]?|[Hh]2[Cc]|[Tt][Cc][Pp])://[^/]+/?$
      properties:
        capacity:
          description: >-
            While a node has this many open requests at the target, it prefers any other
            target, including standbys. On a pool entry, it applies to each member that has no
            capacity of its own.
          maximum: 100000
          minimum: 1
          type: integer
        group:
          description: >-
            The name of the target's group. Targets without a name form one group per
            weight, even if other targets of the rule have one.
          type: string
        idleTimeout:
          description: >-
            How long the target keeps an idle connection open. The node stops reusing a
            connection shortly before then. Defaults to the timeout that the target announces,
            or the one that the node observes.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        latencyHint:
          description: The round-trip time to assume until it has been measured, at most "60s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        leaving:
          description: >-
            While other targets are available, this target only receives requests whose
            sticky cookie selects it.
          type: boolean
        pool:
          description: >-
            Adds all targets of this pool as one target group. Use instead of `url`. The
            entry can also have `weight`, `priority` and `capacity`.
          pattern: ^[a-z0-9]([-a-z0-9._/]{0,251}[a-z0-9])?$
          type: string
        priority:
          description: "Targets with a higher number are standbys: they only receive requests while too few targets with lower numbers are available. Defaults to `0`."
          maximum: 7
          minimum: 0
          type: integer
        protocol:
          anyOf:
          - enum:
            - http/1.1
          - pattern: ^([Hh][Tt][Tt][Pp][/][1][.][1])$
          description: >-
            Turns off HTTP/2 for an `https://` target. By default, the protocol is
            negotiated.
          type: string
        region:
          description: >-
            The target's region, matching the `--region` of nodes, for `balance.regions`. A
            node that has not measured latencies yet prefers its own region.
          type: string
        serverName:
          description: >-
            The DNS name to send as SNI and to verify in the certificate of an `https://`
            target. "{host}" uses the name in the `Host` header that the target receives.
            Defaults to the host in `url`.
          type: string
        url:
          description: >-
            The target's address, without a path. Required unless `pool` is set. "http://"
            is HTTP/1.1, "https://" negotiates HTTP/2 or HTTP/1.1, "h2c://" is HTTP/2 without
            TLS, and "tcp://" is for the `tcp` filter. A host name stands for all of its
            addresses.
          pattern: ^([Hh][Tt][Tt][Pp][Ss]?|[Hh]2[Cc]|[Tt][Cc][Pp])://[^/]+/?$
          type: string
        via:
          description: >-
            With "region", only nodes in the target's `region` connect to it, and other
            nodes relay their requests through one of them. With "fallback", every node connects
            directly, and uses such a relay only while it cannot.
          enum:
          - region
          - fallback
          type: string
        weight:
          description: >-
            The target's share of the requests; with 0 it gets none. Each target group gets
            requests in proportion to the sum of its weights, regardless of load and
            latency, and the policy chooses within the group. If a group has no available target,
            the others divide its share. The "hash" policy gives each group its share of the
            keys, and "first" ignores shares and groups. Defaults to `1`.
          maximum: 1000000
          minimum: 0
          type: integer
        zone:
          description: >-
            The target's availability zone, matching the `--zone` of nodes. Case is
            ignored. Requires `region`. With the "latency" policy, a node keeps requests in its own
            zone until the targets there are busy or failing.
          type: string
      then:
        oneOf:
        - required:
          - url
        - required:
          - pool
      type:
      - object
      - string
    RuleTargetTls:
      additionalProperties: false
      description: >-
        Replaces the CAs that nodes trust for one rule's targets. Set exactly one of
        the two fields.
      oneOf:
      - required:
        - ca
      - required:
        - insecureSkipVerify
      properties:
        ca:
          description: The PEM-encoded certificates of the only CAs that this rule trusts.
          type: string
        insecureSkipVerify:
          const: true
          description: >-
            Accepts any certificate. Connections are still encrypted, but an attacker who
            can intercept them can read them.
          type: boolean
      type: object
    RuleTcp:
      additionalProperties: false
      description: >-
        TCP forwarding. Requires tcp:// targets. Without match.hosts, the rule handles
        all connections on match.ports.
      properties:
        alpn:
          description: >-
            The protocols that the node offers in the TLS handshake (ALPN). A client that
            offers only other protocols is refused.
          items:
            type: string
          minItems: 1
          type: array
        proxyProtocol:
          description: >-
            Sends a PROXY protocol version 2 header at the start of each connection to a
            target.
          type: boolean
        startTls:
          description: >-
            With "postgres", the node also accepts PostgreSQL clients, which ask for TLS
            before their handshake. Requires `terminateTls`.
          enum:
          - postgres
          type: string
        terminateTls:
          description: >-
            Terminates the client's TLS at the node. The rule can then have `match.hosts`,
            which are matched against the server name (SNI).
          type: boolean
      type: object
    RuleTenant:
      additionalProperties: false
      description: "What names the tenant of a request: exactly one of `identity`, `header` and `host`."
      oneOf:
      - required:
        - identity
      - required:
        - header
      - required:
        - host
      properties:
        header:
          description: >-
            The value that the client sends in this header. If authentication can set the
            header, this works like `identity`.
          type: string
        host:
          const: true
          description: The requested host, without its port.
          type: boolean
        identity:
          description: >-
            The value that authentication has set for this header. The client's own value
            is never used.
          type: string
      type: object
    RuleTextMatch:
      additionalProperties: false
      description: >-
        A condition on the values of a header or a decoded query parameter. Requires
        exactly one of exact, contains, regex and present.
      oneOf:
      - required:
        - exact
      - required:
        - contains
      - required:
        - regex
      - required:
        - present
      properties:
        contains:
          description: Matches a substring of the value.
          type: string
        exact:
          description: Matches the whole value.
          type: string
        ignoreCase:
          description: Ignores the case of ASCII letters.
          type: boolean
        name:
          description: >-
            The name of the header or query parameter. Add exactly one of `exact`,
            `contains`, `regex` and `present`.
          type: string
        present:
          description: >-
            If true, the header or parameter must be present, even if it is empty. If
            false, it must be absent.
          type: boolean
        regex:
          description: >-
            A regular expression, without look-around or back-references. It matches
            anywhere in the value unless it is anchored with "^" and "$".
          type: string
      required:
      - name
      type: object
    RuleTimeouts:
      additionalProperties: false
      description: >-
        Timeouts for one request. Omitted fields use their defaults, and "0s" means no
        limit. The first timeout to expire applies, and validation warns about timeouts
        that can never be reached.
      properties:
        connect:
          description: >-
            The timeout for connecting to a target, including TLS. A value in the rule is a
            hard limit. By default, it is "3s", which the node extends while no other target
            works.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        idle:
          description: >-
            The longest pause within a body, stream or WebSocket. A client that stops
            reading gets at least 60 s. The `passthrough` and `tcp` filters raise the default to
            "1h". Defaults to "5m".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        perTry:
          description: >-
            The timeout for one attempt, until the response headers arrive. An attempt that
            times out is only retried if `retry.on` includes "504". Defaults to "0s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        request:
          description: >-
            The timeout for all attempts together, until the response headers arrive.
            Defaults to "60s", or to `perTry` if that is longer. By default, gRPC calls are
            limited only by their `grpc-timeout`.
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
        total:
          description: >-
            The timeout for the whole exchange, including streams and WebSockets. Defaults
            to "0s".
          pattern: ^([0-9]{1,5}(ms|s|m|h|d)){1,4}$
          type: string
      type: object
    Setting:
      description: One setting that applies.
      properties:
        from:
          description: The id of the rule or the site that says it.
          type: string
        setting:
          description: Such as `timeouts.request`.
          type: string
        value:
          default: null
      required:
      - setting
      - value
      - from
      type: object
    SignedHead:
      properties:
        cluster:
          $ref: "#/components/schemas/Binary"
        epoch:
          minimum: 0
          type: integer
        fingerprint:
          $ref: "#/components/schemas/Binary"
        floor:
          minimum: 0
          type: integer
        key:
          $ref: "#/components/schemas/Binary"
        revision:
          minimum: 0
          type: integer
        signature:
          $ref: "#/components/schemas/Binary"
        top:
          minimum: 0
          type: integer
      required:
      - cluster
      - epoch
      - revision
      - floor
      - top
      - fingerprint
      - key
      - signature
      type: object
    SignedSummary:
      properties:
        encoded:
          $ref: "#/components/schemas/Binary"
        made:
          minimum: 0
          type: integer
        signature:
          $ref: "#/components/schemas/Binary"
      required:
      - made
      - encoded
      - signature
      type: object
    Silence:
      description: A silence, which excludes problems from alerts and notifications.
      properties:
        author:
          type: string
        name:
          type: string
        reason:
          type: string
        scope:
          description: "`problem`, `rule` or `node`."
          type: string
        since:
          minimum: 0
          type: integer
        until:
          minimum: 0
          type: integer
      required:
      - scope
      - name
      - since
      - until
      - reason
      - author
      type: object
    Source:
      description: The process that served the document.
      properties:
        grpcPort:
          maximum: 65535
          minimum: 0
          type:
          - integer
          - "null"
        kind:
          description: "`orchestrator` or `node`."
          type: string
        name:
          type: string
        orchestrator:
          description: The URL for the commands that the dashboard offers.
          type:
          - string
          - "null"
        programVersion:
          type: string
        requires:
          description: The credential that a node needs, such as `certificate` or `token`.
          type:
          - string
          - "null"
        standalone:
          description: >-
            Whether the node has no orchestrator configured and has never received rules
            from one.
          type: boolean
      required:
      - kind
      - name
      - programVersion
      type: object
    StepEntry:
      description: What one phase does with the request.
      properties:
        from:
          type:
          - string
          - "null"
        fromKind:
          type:
          - string
          - "null"
        phase:
          type: string
        result:
          type: string
        text:
          type: string
      required:
      - phase
      - from
      - fromKind
      - result
      - text
      type: object
    Summary:
      description: How many overrides there are, and a hash over them.
      properties:
        count:
          minimum: 0
          type: integer
        hash:
          $ref: "#/components/schemas/Binary"
      required:
      - count
      - hash
      type: object
    SyncEntry:
      description: A `sync` process and the rules that it manages under its prefix.
      properties:
        detail:
          type: string
        kind:
          type: string
        lastHeardAt:
          minimum: 0
          type:
          - integer
          - "null"
        name:
          type: string
        prefix:
          type: string
        rules:
          minimum: 0
          type: integer
        state:
          type: string
      required:
      - kind
      - name
      - prefix
      - rules
      - state
      - detail
      type: object
    TargetEntry:
      description: One target. Flows and rules refer to it by its index in `targets`.
      properties:
        connections:
          anyOf:
          - $ref: "#/components/schemas/PassedConnections"
          - type: "null"
          description: Present only while connections are being passed through.
        detail:
          type: string
        estimatesMs:
          additionalProperties:
            type: number
          description: |-
            The latency that the nodes of each region expect. Present only when a single target is
            requested.
          type:
          - object
          - "null"
        failedShare:
          type:
          - number
          - "null"
        failing:
          description: Whether at least 1 % of requests have failed, and more than a handful in total.
          type: boolean
        fault:
          description: The fault that `tradewind check` reports for the target, and when it began.
          type:
          - string
          - "null"
        p99Ms:
          type:
          - number
          - "null"
        region:
          type: string
        replicas:
          description: |-
            The addresses of a host name that has several. Present in the list of targets, or when a
            single rule is requested.
          items:
            $ref: "#/components/schemas/ReplicaEntry"
          type: array
        requestsPerSecond:
          type: number
        roles:
          description: The roles that the target holds or claims.
          items:
            $ref: "#/components/schemas/TargetRole"
          type: array
        rules:
          minimum: 0
          type: integer
        since:
          minimum: 0
          type:
          - integer
          - "null"
        state:
          type: string
        url:
          type: string
        usedBy:
          description: Present only in the list of targets.
          items:
            $ref: "#/components/schemas/TargetUser"
          type:
          - array
          - "null"
      required:
      - url
      - region
      - rules
      - requestsPerSecond
      - state
      - detail
      type: object
    TargetRole:
      description: A target's part in the role that a rule's health check selects.
      properties:
        holds:
          description: >-
            True if any node uses the target for the role, and false if it only claims an
            exclusive role.
          type: boolean
        replica:
          description: The address that has the role, if the target's name has several.
          type:
          - string
          - "null"
        rule:
          type: string
      required:
      - rule
      - holds
      type: object
    TargetShare:
      description: The share of one target in the requests of a region.
      properties:
        latencyMs:
          type:
          - number
          - "null"
        share:
          type: number
        url:
          type: string
      required:
      - url
      - share
      - latencyMs
      type: object
    TargetUser:
      description: A rule that uses a target, and the requests that it sends there.
      properties:
        failing:
          description: True if most of them fail, or if a node does not use the target for this rule.
          type:
          - boolean
          - "null"
        requestsPerSecond:
          type: number
        rule:
          type: string
      required:
      - rule
      - requestsPerSecond
      type: object
    TenantEntry:
      description: >-
        The requests of a tenant that have ended in about the last minute. The counts
        are lower bounds.
      properties:
        failed:
          minimum: 0
          type: integer
        name:
          description: Absent in the last entry, which sums up all other tenants.
          type:
          - string
          - "null"
        receivedBytes:
          minimum: 0
          type: integer
        refused:
          minimum: 0
          type: integer
        requests:
          minimum: 0
          type: integer
        sentBytes:
          minimum: 0
          type: integer
        targetTimeMs:
          description: How long the requests were open at targets.
          minimum: 0
          type: integer
      required:
      - requests
      - failed
      - refused
      - receivedBytes
      - sentBytes
      - targetTimeMs
      type: object
    Tls:
      description: The state of the certificates for the hosts of a rule.
      properties:
        expiresAt:
          minimum: 0
          type:
          - integer
          - "null"
        state:
          type: string
      required:
      - state
      type: object
    Trait:
      description: A value shared by most requests with the same outcome on some node.
      properties:
        dimension:
          description: Such as `status`, `path`, `target`, `replica`, `filter` or `network`.
          type: string
        outcome:
          type: string
        value:
          type: string
      required:
      - outcome
      - dimension
      - value
      type: object
    Unstored:
      description: The most frequent reason why responses are not stored.
      properties:
        reason:
          type: string
        share:
          type: number
      required:
      - reason
      - share
      type: object
    VerdictEntry:
      description: What becomes of the request.
      properties:
        assumes:
          items:
            type: string
          type: array
        forwarded:
          type: boolean
        from:
          type:
          - string
          - "null"
        next:
          type:
          - string
          - "null"
        status:
          maximum: 65535
          minimum: 0
          type:
          - integer
          - "null"
        text:
          type: string
      required:
      - text
      - status
      - forwarded
      - from
      - assumes
      - next
      type: object
    VersionChange:
      description: The versions of a rule before and after a commit.
      properties:
        from:
          minimum: 0
          type: integer
        id:
          type: string
        to:
          description: Null if the rule was deleted.
          minimum: 0
          type:
          - integer
          - "null"
      required:
      - id
      - from
      - to
      type: object
