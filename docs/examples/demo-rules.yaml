# The rules of docker-compose.yml: six targets in three regions, and one answer made by the proxy.
- id: shop
  data:
    targets:
      - { url: "http://target-fra-1:9000", region: fra }
      - { url: "http://target-fra-2:9000", region: fra }
      - { url: "http://target-iad-1:9000", region: iad }
      - { url: "http://target-iad-2:9000", region: iad }
      - { url: "http://target-sin-1:9000", region: sin }
      - { url: "http://target-sin-2:9000", region: sin }
    balance: { policy: latency }
- id: hello
  data:
    match:
      any:
        - { path: { exact: /hello }, methods: [GET, HEAD] }
    respond:
      status: 200
      headers: [{ name: content-type, value: text/plain }]
      body: "served by the proxy itself\n"
