# Installs the programs that tests need and the machine lacks into the cache where possible, and puts them on PATH.
# testing/test.sh sources this file; its basic tier installs nothing.
# What cannot be installed stays missing, and its stage then reports a skip.
# shellcheck shell=bash
: "${long?}"

cache=${XDG_CACHE_HOME:-$HOME/.cache}/myelin

# install_once DIRECTORY COMMAND...: runs a command that fills the directory, unless an earlier run has finished it.
install_once() (
  mkdir -p "${1%/*}" && exec 9> "$1.lock" && flock 9 || exit
  [ ! -e "$1/.complete" ] || exit 0
  echo "Installing into $1"
  rm -rf "$1"
  "${@:2}" && touch "$1/.complete"
)

# from_conda PACKAGE=VERSION PROGRAM...: installs a package of conda-forge, and puts only these programs on PATH. The
# rest of its environment, such as python or openssl, must not hide the machine's programs.
from_conda() {
  local prefix=$cache/conda/${1/=/-} installer program
  installer=$(type -P micromamba || type -P mamba || type -P conda) || installer=no_installer
  install_once "$prefix" \
    "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$1" || return
  mkdir -p "$prefix/links"
  for program in "${@:2}"; do
    ln -sf "$(PATH=$prefix/bin:$prefix/sbin type -P "$program")" "$prefix/links/"
  done
  PATH=$prefix/links:$PATH
}

no_installer() {
  echo "Cannot install ${*: -1}: micromamba, mamba or conda is needed"
  return 1
}

# provide PACKAGE=VERSION PROGRAM...: installs the package if one of the programs is missing.
provide() {
  type -P "${@:2}" > /dev/null || from_conda "$@"
}

# fill_venv PACKAGE==VERSION DIRECTORY: only the package's own program goes into `links`.
fill_venv() {
  python3 -m venv "$2" && "$2/bin/pip" install --quiet "$1" && mkdir "$2/links" && ln -s "$2/bin/${1%==*}" "$2/links/"
}

# from_pypi PROGRAM VERSION: installs the Python package of this name if the program is missing.
from_pypi() {
  local directory=$cache/python/$1-$2
  type -P "$1" > /dev/null && return
  provide python=3.15 python3 && install_once "$directory" fill_venv "$1==$2" "$directory" && PATH=$directory/links:$PATH
}

has_node() {
  type -P npm > /dev/null && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2> /dev/null
}

provide_paho() {
  local version=2.2.0
  local directory=$cache/python/paho-mqtt-$version
  provide python=3.15 python3 &&
    install_once "$directory" python3 -m pip install --quiet --target "$directory" paho-mqtt==$version &&
    export PYTHONPATH=$directory${PYTHONPATH:+:$PYTHONPATH}
}

unpack_prometheus() (
  if [ "$(id -u)" = 0 ]; then apt-get update -qq; fi
  mkdir "$1" && cd "$1" && apt-get download -qq prometheus || exit
  # Since Debian 13, promtool is a package of its own.
  if apt-cache show promtool &> /dev/null; then apt-get download -qq promtool || exit; fi
  for package in *.deb; do dpkg-deb --extract "$package" . && rm "$package" || exit; done
)

# conda-forge's Prometheus has no promtool, so this unpacks the packages of Debian or Ubuntu.
provide_prometheus() {
  if type -P prometheus promtool > /dev/null || ! type -P apt-get > /dev/null; then return; fi
  install_once "$cache/prometheus" unpack_prometheus "$cache/prometheus" && PATH=$cache/prometheus/usr/bin:$PATH
}

# from_debian PROGRAM:PACKAGE...: installs the missing programs that cannot live in the cache. It needs root.
from_debian() {
  local pair packages=()
  for pair; do type -P "${pair%:*}" > /dev/null || packages+=("${pair#*:}"); done
  [ ${#packages[@]} -gt 0 ] || return 0
  if [ "$(id -u)" != 0 ] || ! type -P apt-get > /dev/null; then
    echo "Cannot install without root and apt-get: ${packages[*]}"
    return
  fi
  # The run level keeps packages from starting their services.
  apt-get update -qq &&
    RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${packages[@]}"
}

# Helm 3 stays off PATH, because only one test uses it. testing/tools/build.sh provides Helm 4.
provide_helm3() {
  local version=3.19.0
  [ -z "${MYELIN_HELM3:-}" ] || return 0
  from_conda kubernetes-helm=$version && export MYELIN_HELM3=$cache/conda/kubernetes-helm-$version/bin/helm
}

provide_nextest() {
  local version=0.9.132
  local root=$cache/cargo-nextest-$version
  provide cargo-nextest=$version cargo-nextest && return
  install_once "$root" cargo install --locked --root "$root" cargo-nextest@$version && PATH=$root/bin:$PATH
}

# install_for STAGE...: installs what these stages need. It fails only if no test could run.
install_for() {
  local stage
  PATH=$PATH:/usr/sbin
  from_debian cc:gcc git:git curl:curl ps:procps flock:util-linux openssl:openssl strip:binutils script:bsdutils \
    update-ca-certificates:ca-certificates
  # This Go fetches the newer one that go.mod names.
  provide go-nocgo=1.26 go gofmt
  for stage; do
    case $stage in
      lint)
        provide cargo-deny=0.19.0 cargo-deny
        provide shellcheck=0.9.0 shellcheck
        provide actionlint=1.7.12 actionlint
        provide docker-compose=5.5.1 docker-compose
        from_debian systemd-analyze:systemd luacheck:lua-check
        from_pypi flake8 7.5.0
        from_pypi mypy 2.5.0
        # mypy checks the calls into a library only if it finds it.
        provide_paho
        has_node || from_conda nodejs=26 node npm npx
        ;;
      console)
        has_node || from_conda nodejs=26 node npm npx
        from_debian "${MYELIN_CHROMIUM:-chromium}:chromium"
        ;;
      broker | r3 | static)
        provide mosquitto=2.0.20 mosquitto mosquitto_pub mosquitto_sub
        provide_paho
        if [ -n "$long" ]; then
          has_node || from_conda nodejs=26 node npm npx
          from_debian ip:iproute2 "${MYELIN_CHROMIUM:-chromium}:chromium"
        fi
        ;;
      e2e)
        provide_prometheus
        ;;
      operator | newest)
        provide_prometheus
        provide_helm3
        has_node || from_conda nodejs=26 node npm npx
        from_debian lua5.1:lua5.1 ${long:+strace:strace faketime:faketime}
        ;;
    esac
  done
  provide_nextest
}
