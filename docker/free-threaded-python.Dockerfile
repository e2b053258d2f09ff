# Debian with free-threaded Python, of which there is no official image. docker/Dockerfile can use it as its base:
#   docker build -f docker/free-threaded-python.Dockerfile -t free-threaded-python docker
#   docker build -f docker/Dockerfile --build-arg PYTHON_IMAGE=free-threaded-python -t millstream .
FROM debian:trixie-slim AS debian
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates netbase tzdata \
    && rm -rf /var/lib/apt/lists/*

# Python of conda-forge, without what only programs with windows need. The headers are for compiling the parsers.
FROM debian AS build
COPY --from=mambaorg/micromamba:2 /bin/micromamba /usr/local/bin/
RUN micromamba create --yes --prefix /opt/python --override-channels --channel conda-forge \
        python-freethreading=3.14 pip
RUN cd /opt/python \
    && ln -sf python3.14t bin/python3.14 \
    && rm -rf conda-meta bin/*-ld lib/*.a lib/libgomp* lib/libitm* lib/libpython* lib/libstdc++* \
        lib/libtcl* lib/libtk* lib/tcl* lib/tk* lib/python3.14t/idlelib share/doc share/man \
    && ln -sf /etc/ssl/certs/ca-certificates.crt ssl/cert.pem

FROM debian
COPY --from=build /opt/python /opt/python
ENV PATH=/opt/python/bin:$PATH
CMD ["python3"]
