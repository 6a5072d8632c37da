// Predict looks up the features of a model over gRPC, and logs a prediction for each customer.
//
//	./generate.sh
//	go run . 127.0.0.1:7401 7 8
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	pb "example.com/predict/lineatepb"
)

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: predict ADDRESS CUSTOMER...")
	}
	var customers []int64
	for _, word := range os.Args[2:] {
		customer, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			log.Fatal(err)
		}
		customers = append(customers, customer)
	}
	// A service keeps one connection for all its requests.
	connection, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if token := os.Getenv("LINEATE_TOKEN"); token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	if err := predict(ctx, pb.NewServingClient(connection), customers); err != nil {
		log.Fatal(err)
	}
}

func predict(ctx context.Context, serving pb.ServingClient, customers []int64) error {
	// Name the version that scores below. After a promotion, an alias would log its outputs under another version.
	found, err := serving.Lookup(ctx, &pb.LookupColumnsRequest{
		Service:     "model:churn@v1",
		Entities:    map[string]*pb.ValueList{"customer_id": {Integers: customers}},
		WithReceipt: true,
	})
	if err != nil {
		return err
	}
	position := slices.IndexFunc(found.Columns, func(column *pb.FeatureColumn) bool { return column.Name == "daily__spent" })
	if position < 0 {
		return errors.New("the model has no feature daily__spent")
	}
	spent := found.Columns[position]
	scores := make([]float64, len(customers))
	for row, customer := range customers {
		// Your model goes here. A missing value is 0 in the list, so look at its status.
		switch {
		case spent.Statuses[row] != pb.FeatureStatus_FEATURE_STATUS_PRESENT:
			scores[row] = 0.5
		case spent.Values.Doubles[row] < 10:
			scores[row] = 0.9
		default:
			scores[row] = 0.1
		}
		fmt.Printf("customer %d: %v\n", customer, scores[row])
	}
	logged, err := serving.LogPredictions(ctx, &pb.LogPredictionsRequest{
		Receipt: found.Receipt,
		Outputs: &pb.ValueList{Doubles: scores},
	})
	if err != nil {
		return err
	}
	fmt.Printf("logged %d predictions of %s\n", logged.Rows, logged.Model)
	return nil
}
