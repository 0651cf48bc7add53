# The rules of the training. fleet.rs puts in the addresses of the targets.
- id: default
  data:
    targets: [{ url: "http://$FIRST" }]
- id: app
  data:
    match: { hosts: [app.example.test] }
    targets: [{ url: "http://$FIRST" }, { url: "http://$SECOND" }, { url: "http://$THIRD" }]

- id: www-site
  data:
    site: {}
    match: { hosts: [www.example.test] }
    filters:
      - access: { deny: [{ path: { prefix: /.git } }, { clientAddress: [192.0.2.0/24] }] }
      - rateLimit: { rate: 100000/s }
      - responseHeaders: { remove: [server], security: true }
      - compression: {}
    limits: { maxRequestBody: 10MiB }
- id: www
  data:
    match: { hosts: [www.example.test] }
    targets: [{ url: "http://$FIRST" }]
- id: www-images
  data:
    match: { hosts: [www.example.test], any: [{ path: { prefix: /img } }] }
    targets: [{ url: "http://$SECOND" }, { url: "http://$THIRD" }]

- id: static
  data:
    match: { hosts: [static.example.test] }
    filters: [{ cache: {} }]
    targets: [{ url: "http://$SECOND" }]

- id: api-v1
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /v1 }, methods: [GET, POST] }] }
    filters:
      - rateLimit: { rate: 100000/s, key: { cookie: session }, scope: fleet }
      - compression: {}
      - errors: { pages: [{ statuses: ["5xx"], html: "<h1>Back soon</h1>" }] }
    balance: { policy: round_robin }
    retry: { attempts: 3, on: [connect_failure, "503"] }
    health: { active: { path: /healthz, interval: 30s, timeout: 30s } }
    targets: [{ url: "http://$FIRST", weight: 2 }, { url: "http://$SECOND" }]
- id: api-v2
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /v2 } }] }
    filters:
      - cors: { origins: ["https://www.example.test"], credentials: true }
      - rewrite: { prefix: /internal }
      - requestHeaders: { set: [{ name: x-real-ip, template: "{clientAddress}" }] }
    balance: { policy: least_requests }
    limits: { maxInFlight: 1000 }
    targets: [{ url: "http://$SECOND" }, { url: "http://$THIRD" }]
- id: api-tenants
  data:
    match: { hosts: [api.example.test], any: [{ path: { regex: "/tenants/[0-9]+/.*" } }] }
    balance: { policy: hash, hash: { cookie: session } }
    targets: [{ url: "http://$FIRST" }, { url: "http://$THIRD" }]
- id: api-editor
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /editor } }] }
    balance: { sticky: { cookie: editor-at } }
    targets: [{ url: "http://$FIRST" }, { url: "http://$SECOND" }]
- id: api-tls
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /tls } }] }
    targets: [{ url: "https://$SECURE", serverName: origin.example.test }]
- id: api-tls-http1
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /tls-http1 } }] }
    targets: [{ url: "https://$SECURE", serverName: origin.example.test, protocol: http/1.1 }]
- id: api-grpc
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /shop.v1.Cart } }] }
    targets: [{ url: "h2c://$SECOND" }, { url: "h2c://$THIRD" }]
- id: api-moved
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /moved } }] }
    redirect: { prefix: /v1, status: 308 }
- id: api-ping
  data:
    match: { hosts: [api.example.test], any: [{ path: { prefix: /ping } }] }
    respond: { body: "pong\n" }
