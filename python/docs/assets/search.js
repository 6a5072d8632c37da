// The theme treats each word of a query as a prefix, so "a" would find "apply" and "access", and push the answer out of sight.
// This removes such words on the way to the search worker. A query that has no other words stays as it is.
{
  const QUERY = 2;
  const FILLER = /^(a|an|and|are|as|at|be|by|can|do|does|for|i|if|in|is|it|my|of|on|or|the|to|we|with)$/i;
  const post = Worker.prototype.postMessage;
  Worker.prototype.postMessage = function (message, ...rest) {
    if (message?.type === QUERY && typeof message.data === "string") {
      const words = message.data.split(/[\s?]+/).filter((word) => word && !FILLER.test(word));
      message = { ...message, data: words.join(" ") || message.data };
    }
    return post.call(this, message, ...rest);
  };
}
