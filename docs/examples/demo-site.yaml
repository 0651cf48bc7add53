# The site of the demo and of docker-compose.yml. It has no hosts, so it applies to every request.
- id: demo-site
  data:
    site: {}
    filters:
      - compression: {}
      # The user is anna, with the password demo. `tradewind password NAME` makes such a line.
      - basicAuth: { users: ["anna:$2b$10$EgU3FUpp3GbtTQvz2jZ7.ON.PgFPrU7lA3LQjqE5MqVWFQ.JIID0W"] }
        when: [{ path: { prefix: /admin } }]
      - rateLimit: { rate: 3/min }
        when: [{ path: { prefix: /search } }]
