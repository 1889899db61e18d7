FROM golang:1.27 AS build
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go build -o /worker

FROM scratch
COPY --from=build /worker /worker
USER 65532
ENTRYPOINT ["/worker"]
