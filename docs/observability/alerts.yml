# Alerts for a Tradewind fleet. Severity `critical`: clients notice, or rules do not arrive.
# Severity `warning`: it can wait for the day. Commands ask the orchestrator in
# TRADEWIND_ORCHESTRATOR, with the token in TRADEWIND_TOKEN_FILE.

groups:
  - name: tradewind-traffic
    rules:
      # The second part is for nodes of 0.2.0. Rules without targets respond with an error on purpose.
      - record: tradewind:failed:rate5m
        expr: |
          sum by (rule) (
            sum by (rule, instance) (rate(tradewind_unsuccessful_requests_total{outcome="failed",rule!="_none"}[5m]))
            or sum by (rule, instance) (rate(tradewind_requests_total{code_class="5xx"}[5m]))
              and on (rule) group by (rule) (tradewind_upstream_attempts_total)
          )

      - alert: TradewindRuleFailing
        expr: |
          (tradewind:failed:rate5m >= 2 / 300) / sum by (rule) (rate(tradewind_requests_total[5m])) > 0.05
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Rule {{ $labels.rule }}: {{ $value | humanizePercentage }} of the requests fail'
          description: >-
            Responses have a 5xx or a gRPC error, or break off. `tradewind check` names the targets that fail;
            `tradewind rule history {{ $labels.rule }}` shows whether the rule was changed.

      - record: tradewind:abandoned:rate5m
        expr: sum by (rule) (rate(tradewind_unsuccessful_requests_total{outcome=~"abandoned.*"}[5m]))

      # Not for long polls, which clients also ended themselves in the hours before.
      - alert: TradewindRuleHanging
        expr: |
          (tradewind:abandoned:rate5m >= 10 / 300)
            / (tradewind:abandoned:rate5m + sum by (rule) (rate(tradewind_requests_total[5m]))) > 0.08
          and sum by (rule) (rate(tradewind_requests_total[3h] offset 30m)) > 0
          unless sum by (rule) (rate(tradewind_unsuccessful_requests_total{outcome=~"abandoned.*"}[3h] offset 30m))
            > tradewind:abandoned:rate5m / 4
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Rule {{ $labels.rule }}: {{ $value | humanizePercentage }} of the clients give up'
          description: 'They get no response in time. `tradewind check` names a commit that came before.'

      # The mean of ten minutes against that of the day before.
      - alert: TradewindRuleSlow
        expr: |
          sum by (rule) (rate(tradewind_target_response_seconds_sum[10m]))
            / sum by (rule) (rate(tradewind_target_response_seconds_count[10m]))
          > 0.02 + 2.5
            * sum by (rule) (rate(tradewind_target_response_seconds_sum[1d] offset 10m))
            / sum by (rule) (rate(tradewind_target_response_seconds_count[1d] offset 10m))
          and on (rule) sum by (rule) (increase(tradewind_target_response_seconds_count[10m])) > 20
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Rule {{ $labels.rule }}: targets take {{ $value | humanizeDuration }} to respond'
          description: >-
            That is more than 2.5 times as long as on the day before. `tradewind check` names slow
            targets; `tradewind latency --node NODE` shows all targets as one node measures them.

      - alert: TradewindTargetUnhealthy
        expr: count by (target, check) (tradewind_target_healthy == 0)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Target {{ $labels.target }} fails its health check (nodes: {{ $value }})'
          description: >-
            The check is {{ $labels.check }}. These nodes send the target no requests. `tradewind
            check` shows since when, and what to look at.

      - alert: TradewindTargetEjected
        expr: count by (target) (tradewind_target_ejected == 1)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Target {{ $labels.target }} is ejected (nodes: {{ $value }})'
          description: >-
            Requests to it failed again and again, so these nodes only try it from time to time.
            `tradewind check` shows how it fails.

      - alert: TradewindRequestsShed
        expr: |
          rate(tradewind_requests_shed_total[5m]) + rate(tradewind_connections_refused_total[5m]) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Node {{ $labels.instance }} refuses requests or connections'
          description: >-
            It has reached --max-requests, --max-connections or --max-memory.
            `curl http://{{ $labels.instance }}/metrics | grep -E 'connections|requests_|memory'` shows
            which: spread the load over more nodes, or raise the limit.

      # A file is usually at several nodes.
      - alert: TradewindCertificateExpires
        expr: min by (file) (tradewind_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.file }}
            {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}
          description: >-
            `tradewind check` names the nodes. `openssl x509 -noout -dates -in {{ $labels.file }}` there
            shows whether the file was renewed. A node takes a new one by itself, or its log says what is
            wrong with it.

      # `failing` includes renewals, which begin weeks before the expiry. The first retries are over
      # after six minutes.
      - alert: TradewindCertificateOrderFails
        expr: max(tradewind_acme_certificates{state="failing"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Names for which no certificate can be ordered: {{ $value }}'
          description: >-
            `tradewind certificate list` shows each name with its error. After a correction,
            `tradewind certificate renew NAME` orders it at once.

      - alert: TradewindCertificateExpired
        expr: max(tradewind_acme_certificates{state="expired"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Certificates of the fleet that have expired: {{ $value }}'
          description: '`tradewind check` names them, and says why they were not renewed.'

  # Scanners, a client beyond its limit and the 401 before a sign-in add refused requests to the served
  # ones. A mistake replaces served requests with refused ones, and only that raises an alert.
  - name: tradewind-refusals
    rules:
      - record: tradewind:served:rate5m
        expr: sum by (rule) (rate(tradewind_requests_total{code_class=~"2xx|3xx"}[5m]))
      - record: tradewind:served:usual
        expr: sum by (rule) (rate(tradewind_requests_total{code_class=~"2xx|3xx"}[3h] offset 10m))

      # The requests per second that rules have lost, of rules that serve less than half of what they
      # usually do, and whose 4xx responses have risen by at least half of the loss.
      - record: tradewind:served:lost
        expr: |
          sum(
            (tradewind:served:usual - tradewind:served:rate5m > 0.1)
            and (tradewind:served:rate5m < tradewind:served:usual / 2)
            and (
              sum by (rule) (rate(tradewind_requests_total{code_class="4xx"}[5m]))
                - (sum by (rule) (rate(tradewind_requests_total{code_class="4xx"}[3h] offset 10m))
                   or 0 * tradewind:served:usual)
              > (tradewind:served:usual - tradewind:served:rate5m) / 2
            )
          )

      # Here `rule` is the rule or site that decided, which need not be the rule that lost requests.
      - record: tradewind:refused:rise
        expr: |
          sum by (rule, cause) (rate(tradewind_refused_requests_total[5m]))
            - sum by (rule, cause) (
                rate(tradewind_refused_requests_total[3h] offset 10m)
                or 0 * tradewind_refused_requests_total
              )

      - alert: TradewindClientsRefused
        expr: |
          tradewind:refused:rise{cause!~"no_rule|bad_request|overload|rate_limit"}
            > scalar(tradewind:served:lost) / 4
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.rule }} refuses {{ $value | humanize }} more requests per second than usual
            ({{ $labels.cause }})
          description: >-
            Rules serve less than half of their usual requests. `tradewind check` names the commit if one
            caused this; `tradewind rule history {{ $labels.rule }}` shows the changes of the rule or site.

      - alert: TradewindRateLimitTooLow
        expr: tradewind:refused:rise{cause="rate_limit"} > scalar(tradewind:served:lost) / 4
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'A rate limit of {{ $labels.rule }} refuses most of the usual requests'
          description: >-
            `tradewind check` names the limit and its clients. If all requests come from one address, the
            nodes may not trust the load balancer in front of them. `tradewind rule history
            {{ $labels.rule }}` shows whether the limit was changed.

  # Orchestrators see the same fleet, and one cause shows in many places: each alert is raised once for
  # its cause, and not while another one says more about it.
  - name: tradewind-fleet
    rules:
      - alert: TradewindGroupLost
        expr: max by (group) (tradewind_group_nodes{state="running"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The group {{ $labels.group }} has lost all its nodes'
          description: >-
            None of them ended normally. Check the machines and their network. If the group was removed
            on purpose, run `tradewind forget --group {{ $labels.group }}`.
      - alert: TradewindNodeGone
        expr: max(sum by (instance) (tradewind_nodes{state=~"gone|silent"})) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The orchestrators have lost nodes: {{ $value }}'
          description: >-
            They did not end normally, or say nothing. `tradewind status` names them with the next
            step; `tradewind forget NODE` removes one that does not come back.

      - alert: TradewindRegionCutOff
        expr: max by (region) (tradewind_relay_cut_off_nodes) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Nodes that reach no relay of the region {{ $labels.region }}: {{ $value }}'
          description: >-
            Their requests cannot reach the targets with `via: region` there. `tradewind check` says
            whether the relays are down, missing or behind a blocked port.

      # A relay that is gone raises TradewindNodeGone.
      - alert: TradewindRelayUnreachable
        expr: |
          max by (region) (tradewind_relays{state="unreachable"}) > 0
            unless on (region) (max by (region) (tradewind_relay_cut_off_nodes) > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Running relays of {{ $labels.region }} that some nodes cannot reach: {{ $value }}'
          description: >-
            These nodes use the other relays of the region. `tradewind check` names the nodes, and the
            address that a firewall has to allow.

      # The heartbeat timeout of the sync has passed already. One orchestrator that gets its heartbeats
      # is enough.
      - alert: TradewindSyncDown
        expr: max by (prefix, kind) (tradewind_sync_up) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'sync {{ $labels.kind }} does not update the rules {{ $labels.prefix }}*'
          description: >-
            It has died, or cannot read its source. Requests still go to the last known targets.
            `tradewind check` shows the cause. If it was retired on purpose, run
            `tradewind rule delete {{ $labels.prefix }}sync.heartbeat`.

      - alert: TradewindNodeBehind
        expr: count(tradewind_lag_seconds > 10) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Nodes that do not get the newest rules: {{ $value }}'
          description: >-
            They know of newer rules and do not get them, from the orchestrator or from neighbours.
            `tradewind check` names them; `/readyz?verbose` at the peer port of one says why.

      - alert: TradewindRuleRejected
        expr: count(tradewind_rules{state="rejected"} > 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The newest version of a rule is rejected (nodes: {{ $value }})'
          description: >-
            The last version that they accepted is in force there. `tradewind check` names the rule and
            the reason; `tradewind rule rollback RULE` writes the version before it again.

      - alert: TradewindNodeAlarm
        expr: max(tradewind_nodes{state="alarm"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Nodes report something that needs an operator: {{ $value }}'
          description: >-
            For example two orchestrators with one key, or two nodes with one name. `tradewind check`
            shows what it is.

      - alert: TradewindDiskFailing
        expr: tradewind_disk_failing == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full or fails'
          description: >-
            A node serves on, and would start again with older rules. An orchestrator takes no writes.
            `/readyz?verbose` there shows the error. Make room, or replace the disk; then restart an
            orchestrator that says so.

      - alert: TradewindOrchestratorGone
        expr: up{job="tradewind-orchestrator"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The orchestrator {{ $labels.instance }} does not answer'
          description: >-
            Traffic goes on, and so do the others if there are any. `curl -k {{ $labels.instance }}/livez`
            needs no token: if it answers, the credentials of Prometheus are wrong, else the process or
            the machine is down.

      # Without a majority of etcd all of them refuse writes. One with a full disk does so alone.
      - alert: TradewindWritesRefused
        expr: min(tradewind_fenced unless on (instance) (tradewind_disk_failing == 1)) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'No orchestrator takes writes'
          description: >-
            Traffic goes on with the rules that are in force. `tradewind check` says why: etcd has no
            majority, or the rules are to be recovered (`tradewind orchestrator recover --dry-run`).

      - alert: TradewindOrchestratorFenced
        expr: |
          tradewind_fenced == 1
            unless on (instance) (tradewind_disk_failing == 1)
            unless on () (min(tradewind_fenced unless on (instance) (tradewind_disk_failing == 1)) == 1)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The orchestrator {{ $labels.instance }} takes no writes'
          description: 'Others do. `/readyz` there says why.'

      - alert: TradewindEtcdMemberGone
        expr: |
          max by (member) (tradewind_etcd_member_up) == 0
            unless on () (max(tradewind_store_failing) == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The member {{ $labels.member }} of etcd does not answer'
          description: >-
            Writes go on as long as most members do. Start it again, or replace it:
            docs/operate/high-availability.md#replace-a-member-of-etcd

      - alert: TradewindClockWrong
        expr: max(tradewind_clock_difference_seconds) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Clocks of the fleet differ by {{ $value | humanizeDuration }}'
          description: '`tradewind check` names the machine. Let a time server set its clock.'

      - alert: TradewindTokenExpires
        expr: min by (holder) (tradewind_token_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            The token of {{ $labels.holder }}
            {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}
          description: '`tradewind check` shows the command that makes the next one.'

      # Nodes renew theirs after five of seven days, orchestrators every day.
      - alert: TradewindOwnCertificateExpires
        expr: count(tradewind_own_certificate_expiry_timestamp_seconds - time() < 86400) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: 'Certificates of nodes or orchestrators that are not renewed: {{ $value }}'
          description: >-
            A node logs why it cannot renew its certificate: usually it reaches no orchestrator. After
            `tradewind revoke` it needs a new join token.

      - alert: TradewindNotScraped
        expr: |
          up{job="tradewind-nodes"} == 0
            unless on () (max(sum by (instance) (tradewind_nodes{state=~"gone|silent"})) > 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Prometheus gets no metrics from the node {{ $labels.instance }}'
          description: >-
            `curl -k {{ $labels.instance }}/livez` needs no token: if it answers, the credentials of
            Prometheus are wrong, else the process or the network is down.
