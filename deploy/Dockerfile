# The image for Kubernetes: the program weaveipam, the CNI program, and the standard CNI plugins.
#
#   docker build --file deploy/Dockerfile --tag weaveipam:0.2.0 .
#
# Only the last stage becomes the image. The others have the compilers.

FROM python:3.12-slim AS build
WORKDIR /source
COPY requirements requirements
RUN python -m venv /build \
 && /build/bin/pip install --no-cache-dir --require-hashes --requirement requirements/build.lock \
      --requirement requirements/compiler.lock \
 && python -m venv /opt/weaveipam \
 && /opt/weaveipam/bin/pip install --no-cache-dir --require-hashes --requirement requirements/runtime.lock \
      --requirement requirements/grpc.lock
COPY pyproject.toml hatch_build.py README.md LICENSE ./
COPY ring ring
COPY weaveipam weaveipam
COPY cni cni
COPY simulations simulations
# The release build makes static CNI programs, which run on every node.
RUN WEAVEIPAM_RELEASE=1 /build/bin/python -m build --wheel --no-isolation --outdir /dist \
 && /opt/weaveipam/bin/pip install --no-cache-dir --no-deps /dist/*.whl \
 && /opt/weaveipam/bin/pip uninstall --yes pip

# The standard plugins that connect pods, for nodes without them.  They are built from Debian's sources and
# linked statically, because Debian's own binaries need a recent C library on the node.
FROM python:3.12-slim AS plugins
WORKDIR /go/src/github.com/containernetworking/plugins
RUN sed --in-place 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources \
 && apt-get update \
 && apt-get install --yes --no-install-recommends dpkg-dev golang-go \
      golang-github-containernetworking-plugins-dev golang-github-mattn-go-shellwords-dev \
 && cd /tmp \
 && apt-get source --only-source golang-github-containernetworking-plugins \
 && cp --recursive /tmp/golang-github-containernetworking-plugins-*/. "$OLDPWD" \
 && cd "$OLDPWD" \
 && CGO_ENABLED=0 GO111MODULE=off GOPATH=/go:/usr/share/gocode \
      go build -trimpath -ldflags="-s -w" -o /usr/lib/cni/ \
      ./plugins/main/ptp ./plugins/main/loopback ./plugins/meta/portmap

FROM python:3.12-slim
# `weaveipam routes` uses the variant of iptables that the node uses, legacy or nf_tables. The package has
# both.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends iptables \
 && rm --recursive /var/lib/apt/lists/*
COPY --from=plugins /usr/lib/cni /usr/lib/cni
# A virtual environment of its own, because PyPI has another package called `ring`.
COPY --from=build /opt/weaveipam /opt/weaveipam
ENV PATH=/opt/weaveipam/bin:$PATH \
    PYTHONUNBUFFERED=1
# This user is enough for commands, the demo, and a daemon that only serves HTTP. On a Kubernetes node the
# manifests run the image as root, because the directories that it shares with the node belong to root.
RUN install --directory --owner=65532 --group=65532 --mode=0700 /run/weaveipam /var/lib/weaveipam
USER 65532:65532
ENTRYPOINT ["weaveipam"]
CMD ["agent"]
