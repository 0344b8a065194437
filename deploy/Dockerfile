# The Kubernetes image, which contains weaveipam, its CNI plugin, and the standard CNI plugins.
#
#   docker build --file deploy/Dockerfile --tag weaveipam:0.14.0 .
#
# Only the last stage becomes the image. The other stages have the compilers, and collect files in /image.

# Any Debian 13 image works, including a copy in your own registry.
ARG BASE=debian:trixie-slim

# Debian's packages come from its archive as it was at this time, so that a commit and a base image always
# yield the same files. To use the base image's mirror and its current packages, pass --build-arg SNAPSHOT=
FROM $BASE AS base
ARG SNAPSHOT=20261030T120000Z
RUN if [ -n "$SNAPSHOT" ]; then \
      sed --in-place --regexp-extended \
        "s#^URIs: .*/(debian|debian-security)/?\$#URIs: http://snapshot.debian.org/archive/\1/$SNAPSHOT#" \
        /etc/apt/sources.list.d/debian.sources \
      && printf 'Acquire::Check-Valid-Until "false";\nAcquire::Retries "5";\n' \
        > /etc/apt/apt.conf.d/snapshot; \
    fi

# The standard CNI plugins, for nodes that lack them. They are built from Debian's sources and linked
# statically, because Debian's binaries need a recent C library on the node. The sources and the compiler come
# from Debian 14, because the `portmap` of Debian 13 cannot use nftables on a host without iptables.
FROM base AS plugins
RUN sed --in-place --expression='s/^Types: deb$/Types: deb deb-src/' \
      --expression='s/^Suites: trixie\( .*\)\?$/Suites: forky/' /etc/apt/sources.list.d/debian.sources \
 && apt-get update \
 && apt-get install --yes --no-install-recommends golang-go xz-utils \
      golang-github-containernetworking-plugins-dev golang-github-mattn-go-shellwords-dev \
      golang-github-networkplumbing-go-nft-dev golang-k8s-sigs-knftables-dev
# The -dev package has the plugins' libraries. Only the programs come from the source archive.
WORKDIR /go/src/github.com/containernetworking/plugins
RUN apt-get source --only-source --tar-only golang-github-containernetworking-plugins \
 && tar --extract --file ./*.orig.tar.* --strip-components=1 \
      --wildcards --no-wildcards-match-slash '*/plugins' \
 && CGO_ENABLED=0 GO111MODULE=off GOPATH=/go:/usr/share/gocode \
      go build -trimpath -ldflags="-s -w" -o /image/usr/lib/cni/ \
      ./plugins/main/ptp ./plugins/main/loopback ./plugins/meta/portmap \
 && cp --parents /usr/share/doc/golang-*/copyright /image

FROM base AS python
RUN apt-get update \
 && apt-get install --yes --no-install-recommends binutils ca-certificates python3-venv

# Copy the files of these Debian packages and their dependencies, without the package manager.
#  - dash, coreutils and grep are for probes and `kubectl exec`, and tar is for `kubectl cp`.
#  - `weaveipam routes` uses the node's iptables backend, legacy or nf_tables. The package has both.
#  - gRPC needs libstdc++6.
# Vulnerability scanners read the package versions from status.d.
FROM python AS system
WORKDIR /packages
RUN apt-get update \
 && apt-get install --yes --no-install-recommends --download-only \
      --option Dir::State::status=/dev/null --option Dir::Cache::archives=/packages \
      base-files ca-certificates coreutils dash grep iptables libstdc++6 python3 tar \
 && rm --force debconf_*.deb dpkg_*.deb *awk_*.deb \
 && mkdir --parents /image/var/lib/dpkg/status.d \
 && for package in *.deb; do \
      dpkg-deb --extract "$package" /image \
      && dpkg-deb --field "$package" > "/image/var/lib/dpkg/status.d/${package%%_*}" || exit; \
    done
# Replicate the packages' install scripts, and remove files that no container needs.
WORKDIR /image
RUN cp /etc/passwd /etc/group /etc/nsswitch.conf etc \
 && cat usr/share/ca-certificates/mozilla/*.crt > etc/ssl/certs/ca-certificates.crt \
 && for command in tables tables-save tables-restore; do \
      ln --symbolic xtables-nft-multi "usr/sbin/ip$command" \
      && ln --symbolic xtables-nft-multi "usr/sbin/ip6$command" || exit; \
    done \
 && rm --recursive --force var/run usr/lib/*/gconv usr/lib/python3.*/pydoc_data usr/lib/python3.*/test \
      usr/share/gcc usr/share/gdb usr/share/info usr/share/lintian usr/share/locale usr/share/man \
      usr/share/python3 usr/bin/py3* \
 && ln --symbolic /run var/run \
 && find usr/share/doc -mindepth 2 ! -type d ! -name copyright -delete \
 && python3 -m compileall -q -j0 --invalidation-mode unchecked-hash -s /image -p / /image/usr/lib/python3.*

# Use a separate virtual environment, because PyPI has an unrelated package called `ring`.
FROM python AS build
WORKDIR /source
COPY requirements requirements
RUN python3 -m venv /build \
 && /build/bin/pip install --no-cache-dir --no-compile --require-hashes \
      --requirement requirements/build.lock --requirement requirements/compiler.lock \
 && python3 -m venv --without-pip /opt/weaveipam \
 && /build/bin/pip --python /opt/weaveipam install --no-cache-dir --no-compile --require-hashes \
      --requirement requirements/runtime.lock --requirement requirements/grpc.lock
COPY pyproject.toml hatch_build.py README.md LICENSE ./
COPY ring ring
COPY weaveipam weaveipam
COPY cni cni
COPY simulations simulations
# The release build links the CNI plugin statically against musl, so that it runs on any node.
RUN WEAVEIPAM_RELEASE=1 /build/bin/python -m build --wheel --no-isolation --outdir /dist \
 && /build/bin/pip --python /opt/weaveipam install --no-cache-dir --no-compile --no-deps /dist/*.whl \
 && install -D --mode=0644 /build/lib/*/site-packages/ziglang/lib/libc/musl/COPYRIGHT \
      /opt/weaveipam/share/doc/musl/copyright
# Remove the CNI plugin for other architectures, the simulations except for `weaveipam demo`, tests, C
# sources, debug symbols, and netaddr's vendor lists. Precompile the modules, because the containers have a
# read-only root file system.
RUN cd /opt/weaveipam/lib/*/site-packages \
 && find cni/bin -type f ! -name "weaveipam-$(uname -m)" -delete \
 && find simulations simulations/testbeds -mindepth 1 -maxdepth 1 \
      ! -name __init__.py ! -name demo.py ! -name testbeds ! -name hosts ! -name waiting.py \
      -exec rm --recursive {} + \
 && find . -type d \( -name tests -o -name __pycache__ \) -prune -exec rm --recursive {} + \
 && find . -type f -regextype egrep -regex '.*\.(c|cc|cpp|h|pxd|pxi|pyi|pyx)' -delete \
 && find . -type f -name '*.so' -exec strip --strip-unneeded {} + \
 && rm netaddr/eui/*.txt \
 && python3 -m compileall -q -j0 --invalidation-mode unchecked-hash "$PWD"

FROM scratch
LABEL org.opencontainers.image.title="weaveipam" \
      org.opencontainers.image.description="An IP address manager with no central store"
COPY --from=system /image /
COPY --from=plugins /image /
COPY --from=build /opt/weaveipam /opt/weaveipam
ENV PATH=/opt/weaveipam/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    PYTHONUNBUFFERED=1
# This user suffices for commands, the demo, and a daemon that only serves HTTP. The Kubernetes manifests run
# the image as root, because root owns the host directories that it mounts.
RUN install --directory --owner=65532 --group=65532 --mode=0700 /run/weaveipam /var/lib/weaveipam \
 && weaveipam --version
USER 65532:65532
ENTRYPOINT ["weaveipam"]
CMD ["agent"]
