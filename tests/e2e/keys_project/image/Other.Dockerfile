FROM busybox AS chosen
ARG GIVEN FROM_DOTENV
RUN echo $GIVEN $FROM_DOTENV $(grep mirror /etc/hosts) $(ls /sys/class/net | grep -c eth) interfaces > /built
ENV OF_IMAGE=kept OF_IMAGE_UNSET=dropped
USER 7:8
WORKDIR /www
STOPSIGNAL SIGUSR2
HEALTHCHECK --timeout=40s CMD true
ENTRYPOINT ["sh", "-c"]
CMD ["trap 'exit 9' USR2; sleep 9999 & wait"]

FROM busybox
RUN false
