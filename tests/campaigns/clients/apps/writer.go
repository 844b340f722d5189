// Writes with redigo or go-redis. ../writers.py describes the environment, the input and the output.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"

	redigo "github.com/gomodule/redigo/redis"
	goredis "gopkg.in/redis.v5"
)

var key, url = os.Getenv("KEY"), os.Getenv("URL")

func connectRedigo() func(string) error {
	pool := redigo.Pool{MaxIdle: 1, Dial: func() (redigo.Conn, error) { return redigo.DialURL(url) }}
	return func(number string) error {
		connection := pool.Get()
		defer connection.Close()
		_, err := connection.Do("RPUSH", key, number)
		return err
	}
}

func connectGoRedis() func(string) error {
	options, err := goredis.ParseURL(url)
	if err != nil {
		log.Fatal(err)
	}
	client := goredis.NewClient(options)
	return func(number string) error { return client.RPush(key, number).Err() }
}

func main() {
	connect := connectGoRedis
	if os.Getenv("CLIENT") == "redigo" {
		connect = connectRedigo
	}
	write := connect()
	fmt.Println("from Debian") // neither library knows its version
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := write(lines.Text()); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
}
