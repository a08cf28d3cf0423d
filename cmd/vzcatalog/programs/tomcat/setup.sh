cp count.jsp /var/lib/tomcat11/webapps/ROOT/
