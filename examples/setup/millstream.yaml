topics:
  photos: {partitions: 3}
  dlq.photos: {settings: {errors.deadletterqueue.group.enable: true}}
groups:
  thumbnails:
    settings:
      share.auto.offset.reset: earliest
      share.member.max.record.locks: 1
      share.record.lock.duration.ms: 300000
      share.delivery.count.limit: 3
      errors.deadletterqueue.topic.name: dlq.photos
      errors.deadletterqueue.copy.record.enable: true
