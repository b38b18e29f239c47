// tests/kit/src/redis/apps.rs describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx, options := context.Background(), redis.FailoverOptions{MasterName: os.Args[1]}
	for _, port := range os.Args[3:] {
		options.SentinelAddrs = append(options.SentinelAddrs, "127.0.0.1:"+port)
	}
	primary := redis.NewFailoverClient(&options)
	for number := 0; ; number++ {
		pipeline := primary.Pipeline()
		pipeline.Set(ctx, fmt.Sprintf("%s:%d", os.Args[2], number), number, 0)
		wait := pipeline.Do(ctx, "WAIT", 1, 100)
		outcome := "ok"
		if _, err := pipeline.Exec(ctx); err != nil {
			outcome = err.Error()
		} else if replicas, _ := wait.Int(); replicas == 0 {
			outcome = "unreplicated"
		}
		fmt.Println(time.Now().UnixMilli(), number, outcome)
		time.Sleep(10 * time.Millisecond)
	}
}
