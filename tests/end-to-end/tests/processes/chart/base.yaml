coordinator: {enabled: true}
agent: {enabled: true, cluster: east, region: eu, prices: {H100: 2.5}}
node:
  enabled: true
  ca: |
    -----BEGIN CERTIFICATE-----
    AAAA
    -----END CERTIFICATE-----
