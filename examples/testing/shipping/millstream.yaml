topics:
  orders:
    partitions: 3
  shipments:
schemas:
  orders-value: order.avsc
  shipments-value: shipment.avsc
