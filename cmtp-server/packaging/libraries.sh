# shellcheck shell=bash disable=SC2154 # cmtp-server/packaging/build sets the variables.
# The wheel and the npm package.

make_wheel() {
    local tag=()
    [ -z "$release" ] || tag=(--compatibility "manylinux_${glibc/./_}")
    install --strip "$binaries/libcmtp_python.so" "$work"
    CARGO=$PWD/cmtp-server/packaging/prebuilt LIBRARY=$work/libcmtp_python.so CARGO_TARGET_DIR=$work/maturin \
        "$tools/maturin" build --quiet --locked --manifest-path cmtp-client/sdk/python/Cargo.toml --out "$work/wheel" "${tag[@]}"
    "$tools/wheel" unpack --dest "$work/unpacked" "$work"/wheel/*.whl >/dev/null
    library_licence | add "$(echo "$work"/unpacked/*/*.dist-info)/licenses/LICENSE"
    rm -f "$out"/*.whl
    "$tools/wheel" pack --dest-dir "$out" "$work"/unpacked/* >/dev/null
    made+=("$(basename "$out"/*.whl)")
}

make_npm() {
    local file=cmtp-$version-$machine-$system.tgz
    install --strip "$binaries/libcmtp_node.so" "$work"
    cmtp-client/sdk/node/assemble "$work/libcmtp_node.so" "$work/npm" "$binaries/web"
    [ "$(cd "$work/npm" && npm pkg get version)" = "\"$version\"" ] || fail "cmtp-client/sdk/node/package.json is not version $version"
    library_licence >"$work/npm/LICENSE"
    rm -r "$work/texts"
    licences --package cmtp-web --target wasm32-unknown-unknown >"$work/npm/web/LICENSES"
    rm -f "$out"/*.tgz
    npm pack --loglevel error --pack-destination "$work" "$work/npm" >/dev/null
    # npm's own file name is the same on every platform.
    mv "$work"/*.tgz "$out/$file"
    made+=("$file")
}

library_licence() {
    printf 'MIT or Apache-2.0, at your option.\n\n'
    cat LICENSE-MIT LICENSE-APACHE
    printf '\nThe native library may include these packages:\n'
    cat "$work/licences"
}
