// An auth callout service that admits a single user. See docs/guides/auth-callout.md.
package main

import (
	"crypto/subtle"
	"log"
	"os"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
)

func decide(data []byte, issuer nkeys.KeyPair) (string, error) {
	request, err := jwt.DecodeAuthorizationRequestClaims(string(data))
	if err != nil {
		return "", err
	}
	response := jwt.NewAuthorizationResponseClaims(request.UserNkey)
	response.Audience = request.Server.ID
	given, want := request.ConnectOptions, os.Getenv("ORDERS_PASSWORD")
	if want == "" || given.Username != "orders" || subtle.ConstantTimeCompare([]byte(given.Password), []byte(want)) != 1 {
		response.Error = "wrong user or password"
		return response.Encode(issuer)
	}
	user := jwt.NewUserClaims(request.UserNkey)
	user.Name = given.Username
	user.Audience = "APP"
	user.Pub.Allow.Add("orders.>")
	if response.Jwt, err = user.Encode(issuer); err != nil {
		return "", err
	}
	return response.Encode(issuer)
}

func main() {
	issuer, err := nkeys.FromSeed([]byte(os.Getenv("ISSUER_SEED")))
	if err != nil {
		log.Fatal(err)
	}
	conn, err := nats.Connect(os.Getenv("NATS_URL"), nats.UserInfo("auth", os.Getenv("AUTH_PASSWORD")), nats.MaxReconnects(-1))
	if err != nil {
		log.Fatal(err)
	}
	_, err = conn.QueueSubscribe("$SYS.REQ.USER.AUTH", "auth", func(msg *nats.Msg) {
		response, err := decide(msg.Data, issuer)
		if err != nil {
			log.Print(err) // The empty response refuses the client.
		}
		if err := msg.Respond([]byte(response)); err != nil {
			log.Print(err)
		}
	})
	if err != nil {
		log.Fatal(err)
	}
	select {}
}
