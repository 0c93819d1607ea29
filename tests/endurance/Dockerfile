FROM busybox
ARG CONTENT
RUN mkdir /site && echo $CONTENT > /site/content
