module curfew.example/go/bench

go 1.27.0

require (
	curfew.example/go v0.8.0
	github.com/golang-jwt/jwt/v5 v5.5.0
)

replace curfew.example/go => ../
