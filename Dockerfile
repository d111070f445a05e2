# One respraft node.
#
#   docker build -t respraft .   # compiles for about ten minutes; docs/install.md says how to skip that
#   docker run -p 127.0.0.1:7001:7001 -e RESPRAFT_CLIENT_REQUIREPASS=PASSWORD -v respraft-1:/data respraft
#
# That is a cluster of one node (conf/containers/respraft.toml). With a configuration of your own:
#
#   docker run -v ./respraft.toml:/etc/respraft/respraft.toml:ro -v respraft-1:/data respraft
#
# Three of them, with a proxy and the dashboard: sh conf/compose.sh up
#
# In place of `image: redis` (docs/swap.md#in-a-container):
#
#   docker build --target redis -t respraft-redis .

# In the official image, Python is built with --enable-optimizations. Without that, respraft is 17 % slower.
FROM python:3.14-slim AS build
# With 0, nothing is compiled. build_backend.py has the other values.
ARG RESPRAFT_COMPILE=release
RUN [ "$RESPRAFT_COMPILE" = 0 ] || { apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev; }
ENV PATH=/opt/respraft/bin:$PATH PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
WORKDIR /src
RUN python -m venv /opt/respraft
# The compiler sees only the source, so that no other edit makes it run again. pyproject.toml names the empty files.
COPY pyproject.toml setup.py build_backend.py ./
COPY respraft respraft
RUN mkdir docs && touch README.md docs/respraft.1 && pip wheel --no-deps --wheel-dir /wheel .
COPY constraints.txt .
# redis-py is for the script that copies keys back (docs/kubernetes.md).
RUN pip install -c constraints.txt "$(ls /wheel/*.whl)[s3]" redis==8.2.1
# Put the manual where a wheel has it. .dockerignore lists the files.
COPY . .
RUN cp --no-preserve=mode docs/respraft.1 /opt/respraft/share/man/man1/ \
    && cp --no-preserve=mode --parents $(python -c "from respraft import manual; print(*manual.names())") \
        /opt/respraft/lib/*/site-packages/respraft/share

FROM python:3.14-slim AS redis
# The base image has no bytecode, so each start and health check would compile the standard library's modules again.
RUN python -m compileall -q -x site-packages /usr/local/lib
# The ids are those of the image `redis`. The user comes first, because redis-tools would create it with others.
RUN groupadd --system --gid 999 redis \
    && useradd --system --uid 999 --gid redis --home-dir /data redis \
    && install --directory --owner=redis --group=redis /data
RUN apt-get update && apt-get install -y --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/respraft /opt/respraft
COPY conf/containers/redis/redis.conf /etc/respraft/
COPY conf/containers/redis/redis-server /usr/local/bin/
COPY conf/containers/redis/docker-entrypoint.sh /usr/local/bin/
RUN chmod -R a+rX /etc/respraft \
    && chmod 755 /usr/local/bin/redis-server /usr/local/bin/docker-entrypoint.sh \
    && ln -s /opt/respraft/bin/respraft /usr/bin/redis-cli /usr/local/bin/ \
    && ln -s redis-server /usr/local/bin/valkey-server \
    && ln -s redis-cli /usr/local/bin/valkey-cli
# Under `sh -c "redis-server ..."`, Debian's dash would stay the first process, and the node would get no SIGTERM.
RUN ln -sf bash /bin/sh
ENV PYTHONDONTWRITEBYTECODE=1 RESPRAFT_CONFIG=/etc/respraft/redis.conf
WORKDIR /data
VOLUME /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

# The last stage is the default target.
FROM python:3.14-slim
RUN python -m compileall -q -x site-packages /usr/local/lib
# A fixed user id, so that the owner of a volume is the same for each version of the image.
RUN useradd --uid 10001 --user-group --no-create-home --home-dir /data --shell /usr/sbin/nologin respraft \
    && install --directory --owner=respraft --group=respraft --mode=0700 /data
# For the socket of a proxy. A new volume gets the owner and the mode of the directory that it is mounted on.
RUN install --directory --owner=respraft --group=respraft --mode=0755 /run/respraft
COPY --from=build /opt/respraft /opt/respraft
COPY conf/containers/respraft.toml /etc/respraft/
RUN chmod -R a+rX /etc/respraft
# With RESPRAFT_CONFIG, `server` with flags, `repair` and `recover` read this file, too.
ENV PATH=/opt/respraft/bin:$PATH PYTHONDONTWRITEBYTECODE=1 RESPRAFT_CONFIG=/etc/respraft/respraft.toml
USER 10001
WORKDIR /data
VOLUME /data
EXPOSE 7001 7101 7201
# /livez and not /readyz, because a node that waits for the other nodes must not be restarted. The check follows
# the node's http.listen and http.tls, and ignores HTTP_PROXY. A start checks the whole log, which may have gigabytes.
# The start period ends with the first answer.
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h --retries=3 \
    CMD ["python", "-m", "respraft.cli.health"]
STOPSIGNAL SIGTERM
# The first process would lose a signal while Python starts. A blocked one waits for respraft's handler.
ENTRYPOINT ["env", "--block-signal=TERM,INT,HUP", "respraft"]
CMD ["server", "--config", "/etc/respraft/respraft.toml"]
