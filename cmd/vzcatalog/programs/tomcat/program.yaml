title: Tomcat on OpenJDK 21
packages: [tomcat11]
units: [tomcat11]
state: memory
