# Builds the container image of Thaiyyal Node:
#
#   make dist && docker build -f deploy/Dockerfile -t thaiyyal-node .
#
# For a reproducible build, pin the base image by digest: --build-arg BASE=debian:bookworm-slim@sha256:…
# PYTHON is an alias of BASE. The node always uses the Python in its single-file executable, not the base image's.
ARG PYTHON=debian:bookworm-slim
ARG BASE=${PYTHON}

FROM ${BASE} AS build
COPY dist/thaiyyal-node-*64 /build/
RUN "/build/thaiyyal-node-$(uname -m)" install /opt/thaiyyal

FROM ${BASE}
# The step sandbox needs bubblewrap. Versions are not pinned, because Debian serves only the newest one.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends bubblewrap ca-certificates netbase tzdata \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/thaiyyal /opt/thaiyyal
RUN useradd --uid 10001 --home-dir /var/lib/thaiyyal --no-create-home --shell /usr/sbin/nologin thaiyyal \
    && install --directory --owner thaiyyal --group thaiyyal --mode 0700 /var/lib/thaiyyal /run/thaiyyal
ENV PATH=/opt/thaiyyal/bin:$PATH \
    THAIYYAL_DATA_DIR=/var/lib/thaiyyal/data \
    THAIYYAL_API=[::]:7410 \
    THAIYYAL_LOG_FORMAT=json
# The user is numeric, because Kubernetes cannot verify runAsNonRoot for a user name.
USER 10001:10001
WORKDIR /var/lib/thaiyyal
VOLUME /var/lib/thaiyyal
EXPOSE 7410/tcp 7411/tcp 7411/udp
# This checks that the process responds, not that it is ready (/readyz). Without a majority of voters no node is ready,
# and a restart would not help. The check takes 3 s while the cluster has no leader.
HEALTHCHECK --interval=15s --timeout=15s --start-period=30s CMD ["thaiyyal-node", "status"]
ENTRYPOINT ["thaiyyal-node"]
CMD ["start"]
