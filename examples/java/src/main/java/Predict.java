import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.stub.MetadataUtils;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.TimeUnit;
import lineate.v1.OnlineOuterClass.FeatureStatus;
import lineate.v1.ServingGrpc;
import lineate.v1.ServingOuterClass.FeatureColumn;
import lineate.v1.ServingOuterClass.LogPredictionsReply;
import lineate.v1.ServingOuterClass.LogPredictionsRequest;
import lineate.v1.ServingOuterClass.LookupColumnsReply;
import lineate.v1.ServingOuterClass.LookupColumnsRequest;
import lineate.v1.ServingOuterClass.ValueList;

/**
 * Looks up the features of a model over gRPC, and logs a prediction for each customer.
 *
 * <pre>mvn --quiet compile exec:java -Dexec.args='127.0.0.1:7401 7 8'</pre>
 */
public final class Predict {
    private Predict() {}

    public static void main(String[] arguments) throws InterruptedException {
        if (arguments.length < 2) {
            throw new IllegalArgumentException("usage: Predict ADDRESS CUSTOMER...");
        }
        List<Long> customers = Arrays.stream(arguments).skip(1).map(Long::valueOf).toList();
        Metadata headers = new Metadata();
        String token = System.getenv("LINEATE_TOKEN");
        if (token != null) {
            headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
        }
        // A service keeps one channel for all its requests.
        ManagedChannel channel = Grpc.newChannelBuilder(arguments[0], InsecureChannelCredentials.create())
                .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
                .build();
        try {
            predict(ServingGrpc.newBlockingStub(channel).withDeadlineAfter(1, TimeUnit.MINUTES), customers);
        } finally {
            channel.shutdownNow().awaitTermination(1, TimeUnit.MINUTES);
        }
    }

    private static void predict(ServingGrpc.ServingBlockingStub serving, List<Long> customers) {
        // Name the version that scores below. After a promotion, an alias would log its outputs under another version.
        LookupColumnsReply found = serving.lookup(LookupColumnsRequest.newBuilder()
                .setService("model:churn@v1")
                .putEntities("customer_id", ValueList.newBuilder().addAllIntegers(customers).build())
                .setWithReceipt(true)
                .build());
        FeatureColumn spent = found.getColumnsList().stream()
                .filter(column -> column.getName().equals("daily__spent"))
                .findFirst()
                .orElseThrow();
        ValueList.Builder scores = ValueList.newBuilder();
        for (int row = 0; row < customers.size(); row++) {
            // Your model goes here. A missing value is 0 in the list, so look at its status.
            boolean isPresent = spent.getStatuses(row) == FeatureStatus.FEATURE_STATUS_PRESENT;
            double score = !isPresent ? 0.5 : spent.getValues().getDoubles(row) < 10 ? 0.9 : 0.1;
            scores.addDoubles(score);
            System.out.println("customer " + customers.get(row) + ": " + score);
        }
        LogPredictionsReply logged = serving.logPredictions(LogPredictionsRequest.newBuilder()
                .setReceipt(found.getReceipt())
                .setOutputs(scores)
                .build());
        System.out.println("logged " + logged.getRows() + " predictions of " + logged.getModel());
    }
}
