# shellcheck shell=bash
# What the chart's Jobs run to give the StatefulSet $NAME the members 1 to $NODES. Every step can be repeated.
#
#   join     founds a new cluster, stores an operator's token, adds the nodes that are not members, and stores a token for each of $ROLES
#   shrink   removes the members above $NODES, while their pods still run
#
# It never replaces a member, because its volume may come back. Tokens pass only through pipes and variables.
set -euo pipefail
# Process 1 ignores this signal by default, so a deleted Job would go on beside the next one.
trap 'exit 143' TERM

account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=namespaces/$(cat $account/namespace)
secrets=api/v1/$namespace/secrets
secret_path=$secrets/$NAME-operator

# Kubernetes does not retry the Job after this exit code.
refuse() {
  echo "error: $*" >&2
  exit 3
}

retry() {
  for _ in {1..200}; do
    "$@" && return
    sleep 3
  done
  return 1
}

api() {
  curl --silent --show-error --fail --max-time 30 --cacert $account/ca.crt \
    --header @<(echo "Authorization: Bearer $(cat $account/token)") "https://kubernetes.default.svc/$1" "${@:2}"
}

patch_secret() { api "${1:-$secret_path}" --request PATCH --header "Content-Type: application/merge-patch+json" --data @- >/dev/null; }

# Prints the id of the store for which a Secret has a token.
store_of() { api "$1" | jq --raw-output '.data | select(.token) | .store // "" | @base64d'; }

address() { echo "$NAME-$1.$NAME:7401"; }

is_empty() { [[ $(lineate health --addr "$(address "$1")" 2>&1) == *"belongs to no cluster"* ]]; }

has_member() { jq --exit-status "any(.members[]; .is_member and ($1))" <<<"$status" >/dev/null; }

# Sets `status` to that of the leader among the first $1 nodes, and sends commands there. A follower may not know all members.
find_leader() {
  local node answer leaders=()
  for node in $(seq "$1"); do
    is_empty "$node" && continue
    answer=$(lineate cluster status --addr "$(address "$node")" --timeout 10s --format json) || true
    if [[ $(jq .log.leads <<<"$answer") == true ]]; then
      leaders+=("$node")
      status=$answer
    fi
  done
  if ((${#leaders[@]} != 1)); then
    echo "waiting for exactly one leader; nodes that lead: ${leaders[*]:-none}"
    return 1
  fi
  LINEATE_ADDR=$(address "${leaders[0]}")
  export LINEATE_ADDR
}

all_are_empty() {
  local node
  for node in $(seq "$NODES"); do is_empty "$node" || return; done
}

# An empty store must not take the place of one that was lost, or is being restored.
# Sets `is_new` if the chart has made the store. The key `founding` tells that to the next Job, if this one ends before its grant.
find_or_found() {
  local claim secret answer
  claim=$(api "api/v1/$namespace/persistentvolumeclaims/data-$NAME-1") || return
  secret=$(api "$secret_path") || return
  is_new=
  if [[ $(jq '.metadata.annotations["lineate/restored"]' <<<"$claim") != null ]]; then
    all_are_empty && refuse "the restore has not finished; run it again"
    is_new=yes
  elif [[ $(jq .data.store <<<"$secret") != null ]]; then
    all_are_empty && refuse "all volumes are empty; restore a backup, or delete the Secret $NAME-operator to begin a new store"
  elif [[ $(jq .data.founding <<<"$secret") != null ]] || all_are_empty; then
    patch_secret <<<'{"stringData": {"founding": "true"}}' || return
    is_new=yes
    if ! answer=$(lineate cluster found --addr "$(address 1)" 2>&1); then
      echo "$answer"
      [[ $answer == *"exists, and the disk of node"* ]] || return 1
    fi
  fi
  find_leader "$NODES"
}

# Puts an operator's token into the Secret. This happens once for each store, so that a revocation lasts.
# An existing store without grants gets none, because the first grant would lock its clients out.
store_token() {
  local store known access grant
  store=$(jq --raw-output .store_id <<<"$status")
  known=$(store_of "$secret_path") || return
  [[ $known == "$store" ]] && return
  access=$(lineate access list --format json) || return
  if [[ ! $is_new && $(jq '.callers == []' <<<"$access") == true ]]; then
    jq '{data: {token: null}, stringData: {store: .store_id}}' <<<"$status" | patch_secret || return
    echo "warning: the store has no grants, and stays open to every client with a certificate; close it with: lineate access grant"
    return
  fi
  grant=$(lineate access grant kubernetes-operator --role operate --new-token --format json) || return
  jq --arg store "$store" '{data: {founding: null}, stringData: {token, $store}}' <<<"$grant" | patch_secret || return
  echo "the token of kubernetes-operator is in the Secret $NAME-operator"
}

# Puts a token with only the role $1 into its Secret, also once for each store. During an upgrade, the leader changes meanwhile.
store_token_for() {
  local secret=$NAME-$1-token store known access grant
  find_leader "$NODES" || return
  store=$(jq --raw-output .store_id <<<"$status")
  known=$(store_of "$secrets/$secret") || return
  [[ $known == "$store" ]] && return
  access=$(lineate access list --format json) || return
  if [[ $(jq '.callers == []' <<<"$access") == true ]]; then
    refuse "the store has no grants, so it admits no token for $1; make the first one with \`lineate access grant\`, and upgrade again"
  fi
  grant=$(lineate access grant "kubernetes-$1" --role "$1" --new-token --format json) || return
  jq --arg store "$store" '{stringData: {token, $store}}' <<<"$grant" | patch_secret "$secrets/$secret" || return
  echo "the token of kubernetes-$1 is in the Secret $secret"
}

# Succeeds once the node votes and has its files. The leader learns a new address only when Kubernetes updates its settings.
add() {
  find_leader "$NODES" || return
  if ! has_member ".node == $1"; then
    lineate cluster replace "$1"
  elif is_empty "$1"; then
    refuse "node $1 has lost its volume; if that is gone for good, run: lineate cluster replace $1"
  elif has_member ".node == $1 and (.problem != null or .gains_vote or .missing_files > 0)"; then
    echo "waiting for node $1"
    return 1
  fi
}

remove() { find_leader "$pods" && lineate cluster remove "$1"; }

case $1 in
join)
  retry find_or_found
  retry store_token
  for number in $(seq "$NODES"); do retry add "$number"; done
  has_member ".node > $NODES" && refuse "the cluster has members above $NODES; start their pods again, and remove them first"
  echo "nodes 1 to $NODES are members"
  for role in ${ROLES:-}; do retry store_token_for "$role"; done
  ;;
shrink)
  pods=$(api "apis/apps/v1/$namespace/statefulsets?fieldSelector=metadata.name=$NAME" | jq '.items[0].spec.replicas // 0')
  ((pods > NODES)) || exit 0
  NODES=$pods all_are_empty && exit 0
  LINEATE_TOKEN=$(api "$secret_path" | jq --raw-output '.data.token // "" | @base64d')
  if [[ $LINEATE_TOKEN ]]; then export LINEATE_TOKEN; fi
  for number in $(seq "$pods" -1 $((NODES + 1))); do retry remove "$number"; done
  ;;
esac
