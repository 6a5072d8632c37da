#!/bin/sh
# Generates the client in lineatepb/. It needs protoc; go.mod pins the plugins.
set -eu
# Lineate's files name no Go package, so each needs an M option with yours.
package=example.com/predict/lineatepb
options=module=example.com/predict
files=
for name in common online serving; do
    files="$files lineate/v1/$name.proto"
    options="$options,Mlineate/v1/$name.proto=$package"
done
protoc --proto_path=../../proto \
    --plugin=protoc-gen-go="$(go tool -n protoc-gen-go)" --go_out=. --go_opt="$options" \
    --plugin=protoc-gen-go-grpc="$(go tool -n protoc-gen-go-grpc)" --go-grpc_out=. --go-grpc_opt="$options" \
    $files
