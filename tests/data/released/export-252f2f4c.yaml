- changedMs: 1799436978176
  data:
    match:
      hosts:
      - acme.shop.example
    targets:
    - url: http://127.0.0.1:9
  id: acme
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    filters:
    - jwt:
        copyClaims:
          scope: x-plan
          sub: x-user
        keysUrl: http://127.0.0.1:9/keys
    - rateLimit:
        key:
          identity: x-user
        onlyFor:
          x-plan: free
        rate: 1/s
    match:
      any:
      - path:
          prefix: /v1
      hosts:
      - api.example
    targets:
    - url: http://127.0.0.1:9
  id: api
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    match:
      any:
      - headers:
          x-user: anna
      hosts:
      - api.example
    respond: {}
  id: api-beta
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    match:
      hosts:
      - api.example
    targets:
    - url: http://127.0.0.1:9
  id: api-hooks
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    filters:
    - basicAuth:
        usersFile: staff
    match:
      any:
      - path:
          prefix: /admin
      hosts:
      - "*.shop.example"
    targets:
    - url: http://127.0.0.1:9
  id: backoffice
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    match:
      hosts:
      - news.example
    site: {}
    timeouts:
      request: 30s
  id: news-platform
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    filters:
    - compression: {}
    match:
      hosts:
      - news.example
    site: {}
    timeouts:
      request: 5s
  id: news-team
  revision: 1
  version: 1
- changedMs: 1799436978176
  data:
    match:
      hosts:
      - news.example
    respond: {}
  id: plain
  revision: 1
  version: 1
