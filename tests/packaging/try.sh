# shellcheck shell=bash disable=SC2154 # cmtp-server/packaging/build sets the variables.
# Installs the files in a minimal Debian, in a container without network.

try_files() {
    local root=$work/root image
    prepare_system
    ! wants archives || try_archives
    ! wants debian || try_debian
    ! wants debian || try_life_cycle
    ! wants wheel || try_wheel
    ! wants npm || try_npm
}

# The quick start needs curl and Python.
prepare_system() {
    # The mirrors drop a version when its support ends.
    local suite=$oldest_debian mirror=${DEBIAN_MIRROR:-http://archive.debian.org/debian}
    if [ -z "$release" ]; then
        suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
        mirror=${DEBIAN_MIRROR:-}
    fi
    image=$cache/$suite.tar
    [ ! -e "$image" ] || return 0
    debootstrap --variant=minbase --include=adduser,systemd-sysv,curl,python3 "$suite" "$work/bare" \
        ${mirror:+"$mirror"} >"$work/log" || fail "$(cat "$work/log")"
    mkdir -p "$cache"
    tar -C "$work/bare" -cf "$image.partial" .
    mv "$image.partial" "$image"
}

# new_system TITLE
new_system() {
    rm -rf "$root" && mkdir "$root"
    tar -C "$root" -xf "$image"
    # Debian's installer writes this file, and debootstrap does not.
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    printf '\n== Debian %s: %s\n' "$(<"$root/etc/debian_version")" "$1"
}

nspawn() {
    systemd-nspawn --quiet --register=no --keep-unit --private-network --machine="cmtp-$$" --directory="$root" "$@"
}

# inside [NSPAWN-OPTION…] COMMAND…
inside() {
    nspawn --console=pipe --bind-ro="$out:/mnt" "$@" </dev/null
}

try_archives() {
    new_system "the quick start, from the archives"
    local guide
    guide=$(tests/pages/blocks.py start/install.md 'sha256sum')
    inside --chdir=/mnt sh -ec "$guide"
    quick_start
}

try_debian() {
    new_system "the quick start, from the Debian packages"
    local guide
    guide=$(tests/pages/blocks.py operations/deployment.md 'apt install')
    # Without its lists, apt does not try to download recommended packages.
    rm -f "$root"/var/lib/apt/lists/*_*
    inside --bind-ro="$out:/srv/target/package" --chdir=/srv sh -ec "$guide"
    quick_start
}

quick_start() {
    cp docs/start/first-api.md tests/packaging/quick-start "$root/opt"
    inside sh -c 'useradd --create-home reader && exec runuser --login reader --command "bash /opt/quick-start /opt/first-api.md"'
}

try_life_cycle() {
    local status=0
    new_system "the life cycle of the Debian packages"
    cp "$out"/*.deb "$root/root"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
        -keyout "$root/root/key.pem" -out "$root/root/chain.pem" 2>"$work/log" || fail "$(cat "$work/log")"
    if [ -n "$older" ]; then
        install --strip "$older" "$work/cmtpd/usr/bin/cmtpd"
        # The first versions did not notify systemd.
        sed -i 's/^Type=notify/Type=exec/' "$work/cmtpd/usr/lib/systemd/system/cmtpd.service"
    fi
    sed -i 's/^Version: .*/Version: 0.0.1/' "$work/cmtpd/DEBIAN/control"
    dpkg-deb --root-owner-group -Znone --build "$work/cmtpd" "$root/root/older.deb" >/dev/null

    cp tests/packaging/debian-trial "$root/root/trial"
    inside bash /root/trial without_systemd
    cat >"$root/etc/systemd/system/trial.service" <<'UNIT'
[Unit]
SuccessAction=exit
FailureAction=exit
[Service]
Type=oneshot
PassEnvironment=container
ExecStart=bash /root/trial with_systemd
StandardOutput=file:/root/log
StandardError=inherit
TimeoutStartSec=120
UNIT
    nspawn --boot -- --unit=trial.service </dev/null >"$work/log" 2>&1 || status=$?
    cat "$root/root/log" || cat "$work/log"
    [ $status = 0 ] || fail "the trial with systemd failed"
}

try_wheel() {
    with_runtime python=3.10 "python -m pip install --quiet --no-index --root-user-action ignore --target . /mnt/*.whl &&
        python -c 'import cmtp, cmtp.aio, cmtp._native'"
}

# The package loads its native library only on first use.
try_npm() {
    with_runtime nodejs=20 "npm install --prefix . --offline --no-audit --no-fund --loglevel error /mnt/*.tgz &&
        node -e 'require(\"./node_modules/cmtp/lib/cmtp.node\"); import(\"cmtp\")'"
}

# with_runtime CONDA-PACKAGE SCRIPT: Debian 11's own Python and Node.js are too old for the packages.
with_runtime() {
    local runtime=$cache/${1/=/-}
    if [ ! -e "$runtime/installed" ]; then
        command -v micromamba >/dev/null || { printf '\n== SKIPPED: the trial with %s needs micromamba\n' "$1" && return; }
        rm -rf "$runtime"
        micromamba create --quiet --yes --prefix "$runtime" --override-channels --channel conda-forge "$1"
        touch "$runtime/installed"
    fi
    new_system "install and import with $1"
    inside --bind-ro="$runtime" --setenv=PATH="$runtime/bin:/usr/bin:/bin" --chdir=/srv sh -c "$2"
    echo imported
}
