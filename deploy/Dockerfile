# make dist && docker build -f deploy/Dockerfile -t thaiyyal-node .
#
# For the same bytes each time, name the base by its digest: --build-arg BASE=debian:bookworm-slim@sha256:…
# PYTHON is another name for it. The node runs on the Python of the single file, whatever the base has.
ARG PYTHON=debian:bookworm-slim
ARG BASE=${PYTHON}

FROM ${BASE} AS build
COPY dist/thaiyyal-node-*64 /build/
RUN "/build/thaiyyal-node-$(uname -m)" install /opt/thaiyyal

FROM ${BASE}
# bubblewrap is for walls around steps. Debian keeps only the newest version of a package, so none is named.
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
# By number: Kubernetes cannot tell of a name that it is not root.
USER 10001:10001
WORKDIR /var/lib/thaiyyal
VOLUME /var/lib/thaiyyal
EXPOSE 7410/tcp 7411/tcp 7411/udp
# The process answers. Whether it accepts starts is another question, which /readyz answers: without a majority no node
# does, and to restart them would not help. While nobody leads the answer takes 3 s.
HEALTHCHECK --interval=15s --timeout=15s --start-period=30s CMD ["thaiyyal-node", "status"]
ENTRYPOINT ["thaiyyal-node"]
CMD ["start"]
