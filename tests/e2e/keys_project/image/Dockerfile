FROM busybox
COPY Dockerfile /built
HEALTHCHECK CMD false
ENTRYPOINT ["false"]
