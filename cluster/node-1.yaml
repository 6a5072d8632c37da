# The first node of a cluster of three: `lineate serve --config node-1.yaml`. The others differ in `node` and in the addresses that they
# listen on. When all of them run, `lineate cluster found` makes them a cluster. See docs/operate/cluster.md.

data_dir: /var/lib/lineate
listen: 127.0.0.1:7411        # for clients

tls:                          # from `lineate cluster certificates`; without it, nodes listen on loopback only
  certificate: /etc/lineate/node-1.pem
  key: /etc/lineate/node-1.key
  authority: /etc/lineate/authority.pem

cluster:
  node: 1                     # this server is the first of these nodes
  nodes:                      # where each node listens for the others; the same on all of them
    1: 127.0.0.1:7412
    2: 127.0.0.1:7422
    3: 127.0.0.1:7432
  # listen: 0.0.0.0:7412      # if it is another address than the one above, such as behind a name
