# A small image with compiled parsers, but without a compiler; the broker does not run as root.
# Build it from the project's root:
#   docker build -f docker/Dockerfile -t millstream .
# docker/free-threaded-python.Dockerfile builds another PYTHON_IMAGE, which has free-threaded Python.
ARG PYTHON_IMAGE=python:3.12-slim
FROM $PYTHON_IMAGE AS build
# For a mirror of PyPI: --build-arg PIP_INDEX_URL=...
ARG PIP_INDEX_URL
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
# Debian's own Python has its headers in another package.
RUN [ "$(python -c 'import sys; print(sys.base_prefix)')" != /usr ] || apt-get install --yes --no-install-recommends python3-dev
WORKDIR /source
COPY pyproject.toml setup.py README.md ./
COPY protocol protocol
COPY wal wal
COPY raft raft
COPY broker broker
COPY millstream millstream
COPY scripts/constraints.txt ./
# The optional packages: --build-arg EXTRAS=tiered,schemas,oauth
ARG EXTRAS=tiered
# As variables, the constraints also reach the build tools: the first with an older pip, the second with a newer one.
RUN python -m venv /opt/millstream \
    && pip_install() { env "$@" /opt/millstream/bin/pip install --no-cache-dir ".${EXTRAS:+[$EXTRAS]}"; } \
    && { pip_install PIP_CONSTRAINT=/source/constraints.txt PIP_BUILD_CONSTRAINT=/source/constraints.txt \
        || { echo "Cannot install the locked versions; trying others that pyproject.toml allows" && pip_install; }; } \
    && /opt/millstream/bin/millstream --version | grep 'compiled: yes'

FROM $PYTHON_IMAGE
LABEL org.opencontainers.image.version="0.15.0"
RUN groupadd --gid 1000 millstream && useradd --uid 1000 --gid millstream --groups root --home-dir /data millstream
COPY --from=build /opt/millstream /opt/millstream
COPY docker/image /usr/local/bin
RUN install-links && rm /usr/local/bin/install-links
# Testcontainers waits for these words, which Kafka logs when it is ready.
ENV PATH=/opt/millstream/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    KAFKA_ADMIN_PORT=9644 \
    MILLSTREAM_READY_MESSAGE="For tools that wait for Kafka's log: [KafkaServer id=1] started. Kafka Server started. Transitioning from RECOVERY to RUNNING."
# A number, so that Kubernetes can verify runAsNonRoot.
USER 1000
WORKDIR /data
VOLUME /data
EXPOSE 9092
# On SIGTERM the broker completes the requests in progress and closes its logs.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=120s --retries=3 CMD ["millstream", "health"]
# No entry point: Testcontainers sets only the command.
CMD ["/etc/kafka/docker/run"]
