# The set-up file of production. The tests use it unchanged.
topics:
  orders: {partitions: 3, replicas: 3}
  invoices: {partitions: 3, replicas: 3}
users:
  shop:
    password: ${SHOP_PASSWORD}
  billing:
    password: ${BILLING_PASSWORD}
acls:
  - {allow: "User:shop", operations: producer, topics: orders}
  - {allow: "User:shop", operations: read, topics: invoices}
  - {allow: "User:billing", operations: consumer, topics: orders, groups: billing}
  - {allow: "User:billing", operations: producer, topics: invoices}
